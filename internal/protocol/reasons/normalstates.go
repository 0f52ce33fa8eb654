package reasons

// Normal states.
//
// These states and reasons need no action.
const (
	// Meaning: The condition with this reason is healthy.
	PicketReady                = "PicketReady"
	KubeletHasNoDiskPressure   = "KubeletHasNoDiskPressure"
	KubeletHasSufficientMemory = "KubeletHasSufficientMemory"
	KubeletHasSufficientPID    = "KubeletHasSufficientPID"
	AllPodsAvailable           = "AllPodsAvailable"
	NotBlocked                 = "NotBlocked"
	Resolved                   = "Resolved"

	// Meaning: The same as in Kubernetes.
	_ = "PodReadyToStartContainers"
	_ = "CompletionsReached"

	// Meaning: This pod condition and its reason show that a restart rule is [restarting all containers](#restartingallcontainers).
	_                           = "AllContainersRestarting"
	RestartAllContainersStarted = "RestartAllContainersStarted"

	// Meaning: These are the fixed reasons of a ServiceCIDR and of a PodDisruptionBudget, whose conditions some clients wait for.
	Stored      = "Stored"
	NotEnforced = "NotEnforced"

	// Meaning: All pods are updated and available. `Complete` ignores [unreachable hosts](#hostsaway).
	Complete        = "Complete"
	RolloutComplete = "RolloutComplete"

	// Meaning: Some pods are not updated or not available yet.
	RolloutInProgress      = "RolloutInProgress"
	WaitingForAvailability = "WaitingForAvailability"

	// Meaning: All pods are updated and available, except on hosts that a Job is rebooting. `picket why` shows these hosts as `Rebooting`.
	WaitingForReboot = "WaitingForReboot"

	// Meaning: The rollout, or the host, waits for the [maintenance window](#windowclosed).
	WaitingForWindow = "WaitingForWindow"
	Window           = "Window"

	// Meaning: No host starts the Job, because `suspend` is true or `parallelism` is 0.
	JobSuspended = "JobSuspended"

	// Meaning: The host is pulling images and preparing its new pod.
	Preparing = "Preparing"

	// Meaning: The host is replacing or stopping its pod.
	Replacing   = "Replacing"
	Terminating = "Terminating"

	// Meaning: With `maxSurge`, the host is waiting for its new pod to become available.
	Surging = "Surging"

	// Meaning: The pod is ready, and counts as available after `minReadySeconds`.
	MinReadySeconds = "MinReadySeconds"

	// Meaning: The pod is updated, and the soak time of its wave is running.
	Soaking = "Soaking"

	// Meaning: The soak time is over, but the pod has not been [compared](updates.md#anomalies) with the old pod for long enough, or
	// another daemon on the host awaits its rollback.
	Comparing = "Comparing"

	// Meaning: The host waits for its first pod, because the update is paused or has halted, or the window is closed.
	FirstPod = "FirstPod"

	// Meaning: The new placement excludes the host, which keeps its pod until the last wave.
	Removal = "Removal"

	// Meaning: The host is unreachable. `picket status` reports the host, not its pods.
	Silent = "Silent"

	// Meaning: The DaemonSet does not select the host, because of that field or a taint.
	NodeName               = "NodeName"
	NodeSelector           = "NodeSelector"
	NodeAffinity           = "NodeAffinity"
	NodeAffinityUnreadable = "NodeAffinityUnreadable"
	OS                     = "OS"
	Taint                  = "Taint"

	// Meaning: A user has [stopped the daemon](../tasks.md#stop-start-or-restart-a-daemon) on the host.
	Stopped = "Stopped"

	// Meaning: The DaemonSet was deleted.
	Deleted = "Deleted"
)
