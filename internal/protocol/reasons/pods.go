package reasons

// Pods and containers.
const (
	// Appears as: Warning event on the pod
	// Cause: Only an admin may set annotations such as `picket.io/devices` or `picket.io/ulimits`. picketd ignores such an annotation of
	// this pod, because an operator may have set it under an earlier release.
	// Fix: Delete the pod. If it has no DaemonSet, create it again.
	AnnotationIgnored = "AnnotationIgnored"

	// Appears as: container state, reason of the pod condition `Ready` (`PodCompleted`)
	// Cause: The container exited with code 0, which is normal for an init container.
	// Fix: If the container is a daemon, make its command run in the foreground.
	Completed    = "Completed"
	PodCompleted = "PodCompleted"

	// Appears as: container state
	// Cause: The host is pulling the image, setting up the pod's network or preparing its volumes.
	// Fix: After 15 seconds, the message says [what the host waits for](#slowstep).
	ContainerCreating = "ContainerCreating"

	// Appears as: container state
	// Cause: The container keeps exiting, and picketd waits before it restarts the container again.
	// Fix: See [The container keeps crashing](../troubleshooting/README.md#the-container-keeps-crashing).
	CrashLoopBackOff = "CrashLoopBackOff"

	// Appears as: Warning event on the pod
	// Cause: picketd delays the next restart.
	// Shares the fix of: CrashLoopBackOff
	BackOff = "BackOff"

	// Appears as: container state
	// Cause: A ConfigMap, Secret, key or [RuntimeClass](../install.md#select-a-container-runtime) is missing, a
	// [variable](pods.md#environment-variables) or a `subPath` is invalid, or the security context contradicts the image.
	// Fix: Create the missing object, or correct the manifest.
	CreateContainerConfigError = "CreateContainerConfigError"

	// Appears as: container state
	// Cause: containerd cannot create the container.
	// Fix: Check `journalctl -u containerd` on the host.
	CreateContainerError = "CreateContainerError"

	// Appears as: pod status, Normal event on the pod, reason of a failed Job
	// Cause: A Job, or a pod without a DaemonSet, ran longer than its `activeDeadlineSeconds`.
	// Fix: Create it again with a later [deadline](../design/pods.md#deadlines).
	DeadlineExceeded = "DeadlineExceeded"

	// Appears as: Warning event on the pod
	// Cause: The pod's `resolv.conf` would have too many entries, or its only name server has a loopback address of the host.
	// Fix: Change the pod's `dnsConfig` or the host's `/etc/resolv.conf`.
	DNSConfigForming = "DNSConfigForming"

	// Appears as: container state, reason of the pod condition `Ready` (`PodFailed`)
	// Cause: The container exited with a code other than 0.
	// Fix: See [The container keeps crashing](../troubleshooting/README.md#the-container-keeps-crashing).
	Error     = "Error"
	PodFailed = "PodFailed"

	// Appears as: pod status, Warning event on the pod, reason in `picket why`
	// Cause: The pod exceeded a [disk limit](../resource-pressure.md#disk-limits-of-pods), or its volumes were deleted on the host. In
	// `picket why`, the pod's `tolerationSeconds` for a taint have passed.
	// Fix: Raise the limit, make the daemon write less, or remove the taint.
	Evicted = "Evicted"

	// Appears as: Warning event on the pod, state or reason in `picket why`
	// Cause: As an event: an image pull, or the creation or start of a container, has failed. As a state: the host's new pod has failed. As
	// a reason: the host waits for an unreachable host.
	// Fix: For the event, look up the container's state. For the state, see [HostStuck](#hoststuck). For the reason, see
	// [HostLost](#hostlost).
	Failed = "Failed"

	// Appears as: Warning event on the DaemonSet or Job
	// Cause: The host cannot create a pod, usually because it cannot write to `dataDir`.
	// Fix: Correct the reported error. picketd retries. For a Job, the error counts as a failed attempt.
	FailedCreate = "FailedCreate"

	// Appears as: Warning event on the pod
	// Cause: The host cannot set up the [pod's network](../network.md#pod-network) or publish its host ports.
	// Fix: Correct the reported error, and run `picketd check` on the host.
	FailedCreatePodSandBox = "FailedCreatePodSandBox"

	// Appears as: Warning event on the DaemonSet
	// Cause: A pod has failed, for example after an eviction, and picketd replaces it.
	// Fix: Find the cause with `picket events --types Warning`.
	FailedDaemonPod = "FailedDaemonPod"

	// Appears as: Warning event on the DaemonSet, Job or Node
	// Cause: The host cannot record that a pod must stop, usually because it cannot write to `dataDir`.
	// Fix: Correct the reported error. If the pod still runs afterwards, run `picket delete pod POD`.
	FailedDelete = "FailedDelete"

	// Appears as: Warning event on the pod
	// Cause: The host cannot stop or remove a container, or cannot clean up the pod's network or volumes.
	// Fix: Check `journalctl -u containerd`, and look for processes that are blocked on a mount.
	FailedKillPod = "FailedKillPod"

	// Appears as: Warning event on the pod
	// Cause: A volume's ConfigMap, Secret or key is missing, or a `hostPath` does not match its `type`.
	// Fix: Create the object or the path, or correct the volume.
	FailedMount = "FailedMount"

	// Appears as: Warning event on the pod
	// Cause: The container's `postStart` hook failed, so picketd restarts the container.
	// Fix: Correct the hook.
	FailedPostStartHook = "FailedPostStartHook"

	// Appears as: container state
	// Cause: The container was stopped for that reason.
	// Shares the fix of: FailedPostStartHook
	PostStartHookError = "PostStartHookError"

	// Appears as: Warning event on the pod
	// Cause: The container's `preStop` hook failed. picketd stops the container anyway.
	// Shares the fix of: FailedPostStartHook
	FailedPreStopHook = "FailedPreStopHook"

	// Appears as: Warning event on the pod, reason of the pod condition `PodScheduled` (`Unschedulable`)
	// Cause: Another pod or a program of the host uses a [host port](pods.md#host-ports) that this pod needs.
	// Fix: Change one of the ports, or stop the program, which `ss -tulpn` shows. The pod starts when the port is free.
	FailedScheduling = "FailedScheduling"

	// Appears as: Node condition (reason `ProgramCutOff`), Warning event on the pod
	// Cause: The pod takes the traffic of a program that listens on its host port. The reason also appears if an earlier release has
	// started two pods with the same `hostPort`.
	// Fix: See [Host ports](pods.md#host-ports).
	HostPortConflict = "HostPortConflict"
	ProgramCutOff    = "ProgramCutOff"

	// Appears as: Warning event on the pod
	// Cause: The container runs without a limit, because the host lacks its cgroup controller.
	// Fix: Enable the controller, or remove the limit.
	LimitLeftOut = "LimitLeftOut"

	// Appears as: Warning event on the pod, container state
	// Cause: The `picket-logger` process of the container exited, so picketd restarts the container.
	// Fix: If the event recurs, check with `dmesg` whether the host is out of memory or something kills the process.
	LogWriterLost = "LogWriterLost"

	// Appears as: Warning event on the pod
	// Cause: The Node lacked a key of [`picket.io/from-node`](../overrides.md) when the pod was created. The pod's annotation
	// `picket.io/not-on-node` lists these keys.
	// Fix: Follow the message.
	NodeKeyMissing = "NodeKeyMissing"

	// Appears as: problem in `picket status`
	// Cause: The DaemonSet selects the host, but the host has no pod yet or has not reported it.
	// Fix: If it lasts, look for [FailedCreate](#failedcreate) events with `picket describe ds/NAME`.
	NoPod = "NoPod"

	// Appears as: Warning event on the pod
	// Cause: The pod exceeds a [disk limit](../resource-pressure.md#disk-limits-of-pods), but has a critical priority class.
	// Fix: Raise the limit, or make the daemon write less.
	NotEvicted = "NotEvicted"

	// Appears as: problem in `picket status`, reason of the pod conditions `Ready` and `ContainersReady` (`ContainersNotReady`)
	// Cause: The pod is not ready, for example because a startup probe has not passed yet.
	// Fix: Run `picket describe pod POD`.
	NotReady           = "NotReady"
	ContainersNotReady = "ContainersNotReady"

	// Appears as: problem in `picket status`
	// Cause: The pod is not ready for another reason, such as a failed mount.
	// Shares the fix of: NotReady
	Other = "Other"

	// Appears as: problem in `picket status`
	// Cause: The pod has exited, and picketd waits before it replaces the pod.
	// Shares the fix of: NotReady
	Finished = "Finished"

	// Appears as: container state
	// Cause: The kernel killed the container, because it exceeded its memory limit or the host ran out of memory.
	// Fix: Raise `resources.limits.memory`, or reduce the memory that the daemon uses.
	OOMKilled = "OOMKilled"

	// Appears as: container state, reason of the pod condition `Initialized` (`ContainersNotInitialized`)
	// Cause: The pod's init containers have not finished.
	// Fix: If it lasts, run `picket logs POD -c INIT-CONTAINER`.
	PodInitializing          = "PodInitializing"
	ContainersNotInitialized = "ContainersNotInitialized"

	// Appears as: Warning event on the pod
	// Cause: A probe passed with a warning, for example because an HTTP probe received a redirect that it does not follow.
	// Fix: Point the probe at a path that responds directly.
	ProbeWarning = "ProbeWarning"

	// Appears as: container state
	// Cause: A container's exit code matched a [restart rule](../design/pods.md#restart-rules) with the action `RestartAllContainers`.
	// Fix: If it repeats, find the container with that exit code in `picket describe pod POD`, and read its log.
	RestartingAllContainers = "RestartingAllContainers"

	// Appears as: container state
	// Cause: The command does not exist in the image or is not executable, or the memory limit is too low to start a process.
	// Fix: Correct `command` or the image. Check the unit of the memory limit: `128Mi` is 128 mebibytes, but `128m` is less than one byte.
	RunContainerError = "RunContainerError"

	// Appears as: container state
	// Cause: The process did not start, so the container has no log.
	// Shares the fix of: RunContainerError
	StartError = "StartError"

	// Appears as: Warning event on the pod
	// Cause: The pod's [RuntimeClass](../install.md#select-a-container-runtime) does not exist.
	// Fix: Follow the message.
	RuntimeClassNotFound = "RuntimeClassNotFound"

	// Appears as: Warning event on the pod
	// Cause: A step of the pod's start or removal has taken more than 15 seconds.
	// Fix: Repair what the step waits for. Most steps are retried after two minutes. A dead mount must respond, or be removed with
	// `umount --force`.
	SlowStep = "SlowStep"

	// Appears as: container state
	// Cause: The target of a debug container is not running.
	// Fix: Wait for the target to start, or run `picket debug` without `--target`.
	TargetNotRunning = "TargetNotRunning"

	// Appears as: pod status, reason of the pod condition `DisruptionTarget` (`TerminationByKubelet`)
	// Cause: The pod was stopped, because its host shut down.
	// Fix: None needed.
	Terminated           = "Terminated"
	TerminationByKubelet = "TerminationByKubelet"

	// Appears as: Warning event on the pod
	// Cause: A container gets no [service account token](../design/pod-api.md#hosts-without-the-api), because it mounts a read-only volume above
	// the token's directory, such as at `/var/run`.
	// Fix: Follow the message.
	TokenNotMounted = "TokenNotMounted"

	// Appears as: Warning event on the DaemonSet
	// Cause: A container has crashed after its stop signal, or was killed at the end of its grace period. It may not have saved its state,
	// so a log shipper may repeat or skip lines. `picket apply --wait` and `picket why` report it until the host next replaces the pod, or
	// picketd restarts. It fails no update.
	// Fix: Read the last lines with `picket logs ds/NAME --host HOST --previous`. If the daemon was killed, raise
	// `terminationGracePeriodSeconds` or `--stop-timeout`. If it ignores the signal, as a shell does as process 1, add `--init` or use
	// `exec`. A Go program that does not handle the signal, such as node-exporter, exits with code 2 as process 1; `--init` prevents that
	// too.
	UncleanStop = "UncleanStop"

	// Appears as: Warning event on the pod, pod condition (`picket.io/Unhealthy`)
	// Cause: A liveness, readiness or startup probe failed. The condition means that a [health check](docker.md#health-checks) has used up
	// its retries.
	// Fix: Run `picket logs POD`, and check the probe's port, path and timeout. If the daemon starts slowly, add a startup probe, or
	// `--health-start-period` to its line. If the image's `HEALTHCHECK` does not fit your configuration, add `--no-healthcheck`.
	Unhealthy = "Unhealthy"

	// Appears as: problem in `picket status`
	// Cause: The container is running, but its readiness probe fails.
	// Shares the fix of: Unhealthy
	ReadinessProbe = "ReadinessProbe"

	// Appears as: Warning event on the pod
	// Cause: The pod has ended, and a server has not accepted the last data of a TCP connection [in time](pods.md#lifecycle). That data is
	// lost, although the daemon may count it as delivered.
	// Fix: Check the server and the network to it. To avoid such a loss, use a protocol in which the server confirms what it has received.
	UnsentData = "UnsentData"

	// Appears as: container state
	// Cause: The container exited or disappeared while picketd could not observe it, for example in a host crash. The exit code is shown as 255.
	// Fix: None needed.
	Unknown = "Unknown"

	// Appears as: problem in `picket status`, pod condition (`picket.io/Unstable`)
	// Cause: A container [fails repeatedly](pods.md#unstable-pods). The pod may be ready in between.
	// Fix: See [The container keeps crashing](../troubleshooting/README.md#the-container-keeps-crashing).
	Unstable = "Unstable"

	// Appears as: Node condition, DaemonSet condition (reason `RepeatedFailures`)
	// Cause: Pods on this host, or pods of this DaemonSet, fail repeatedly.
	// Shares the fix of: Unstable
	PodsUnstable     = "PodsUnstable"
	RepeatedFailures = "RepeatedFailures"
)
