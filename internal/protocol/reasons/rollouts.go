package reasons

// Rollouts.
const (
	// Appears as: Warning event on the DaemonSet, reason in `picket why`
	// Cause: A new pod runs, but [sends much less, keeps logging errors or makes another daemon fail](updates.md#anomalies). Or its host
	// has begun to [run low on disk space, memory or process IDs](updates.md#pressure-on-the-host).
	// Fix: Compare the old and the new pod with `picket why ds/NAME`. If the change is the cause, correct or undo it.
	Anomaly = "Anomaly"

	// Appears as: reason of `RolloutBlocked` and `Stalled`
	// Cause: An [anomaly](updates.md#anomalies) has lasted beyond the soak time, and holds the update until it ends. Pressure on the host
	// does so even with `picket.io/on-anomaly: Warn`.
	// Fix: Correct or undo the change. If the new behavior is intended, run `picket rollout promote ds/NAME`.
	AnomalyHeld = "AnomalyHeld"

	// Appears as: problem in `picket status`
	// Cause: This host cannot prepare its new pod, so it keeps its old pod. For example, the
	// [image cannot be pulled](../registries.md#troubleshooting), or a Secret is missing.
	// Fix: Run `picket why ds/NAME`. If no host was updated, correct or undo the change. Otherwise fix the affected hosts, which then
	// update themselves.
	Aside = "Aside"

	// Appears as: reason of `RolloutBlocked`
	// Cause: Some hosts of the DaemonSet have this problem.
	// Shares the fix of: Aside
	CannotMakePod = "CannotMakePod"

	// Appears as: DaemonSet condition (reason `PodsUnavailable`)
	// Cause: The condition is `False` while a selected host has no available pod.
	// Fix: Run `picket why ds/NAME`.
	Available       = "Available"
	PodsUnavailable = "PodsUnavailable"

	// Appears as: problem in `picket status`
	// Cause: Too many DaemonSets are failing to examine each one.
	// Shares the fix of: Available
	NotAvailable = "NotAvailable"

	// Appears as: DaemonSet condition (reason `RestoredPodFails` or `MostPodsFail`)
	// Cause: Pods of a protected DaemonSet [still fail after a rollback](../design/rollouts.md#checking-the-verdict), for example because a
	// backend is down.
	// Fix: Check the services that the pods depend on. Apply a corrected version, or try the change again with the command that
	// `picket status` prints.
	BothVersionsFail = "BothVersionsFail"
	RestoredPodFails = "RestoredPodFails"
	MostPodsFail     = "MostPodsFail"

	// Appears as: Warning event on the Node
	// Cause: A door cannot save why an update has failed. The update halts or is rolled back nevertheless.
	// Fix: Correct the [storage failure](#storagefailed).
	CauseNotStored = "CauseNotStored"

	// Appears as: DaemonSet condition, problem in `picket status`
	// Cause: Pods use a certificate that expires within a week. Their Secret has a newer one, but its update is held, blocked or rolled
	// back.
	// Fix: Run `picket why ds/NAME`. Promote or resume the update, or correct the certificate.
	CertificateInUseExpires = "CertificateInUseExpires"

	// Appears as: reason of `RolloutBlocked` and `Stalled`, Warning event on the DaemonSet
	// Cause: Updated hosts have [failed the wave check](../design/rollouts-checks.md#when-a-wave-ends-or-fails), so the update halts or is rolled back.
	// Fix: Correct or undo the change, or correct the query. `picket rollout promote ds/NAME` continues a halted update anyway.
	CheckFailed = "CheckFailed"

	// Appears as: reason of `RolloutBlocked`
	// Cause: The soak time is over, but the [wave check](../design/rollouts-checks.md#when-a-wave-ends-or-fails) has neither passed nor failed, for example
	// because the query has no result.
	// Fix: Run `picket why ds/NAME` on a door for each host's value or error. Repair Prometheus, `prometheus.url` or the query. If the new
	// pod has stopped reporting, undo the change. `picket rollout promote ds/NAME` skips the check.
	CheckNotPassed = "CheckNotPassed"

	// Appears as: reason of `ConfigOutdated`
	// Cause: A required ConfigMap was deleted, or a rollback has returned to a Secret that was deleted. The pods keep its last contents,
	// but those of a new revision could not start.
	// Fix: Apply the object again, or remove it from the pod template.
	ConfigMapDeleted = "ConfigMapDeleted"

	// Appears as: DaemonSet condition
	// Cause: The pods run with other contents than those of the current ConfigMaps or Secrets, or of their revision.
	// Fix: See its reason: [EarlierContents](#earliercontents), [ContentsNotRestored](#contentsnotrestored),
	// [ConfigMapDeleted](#configmapdeleted) or [SecretDeleted](#secretdeleted).
	ConfigOutdated = "ConfigOutdated"

	// Appears as: reason of `ConfigOutdated`
	// Cause: An undo or a rollback restored an earlier template, but not its contents. picket
	// [erases earlier Secrets after an update](updates.md#secrets). It also lacks the ConfigMaps of a revision from before
	// `picket.io/restart-on-config` took effect.
	// Fix: Apply the ConfigMap or Secret that this template needs. If the contents are right, run `picket rollout restart ds/NAME`.
	ContentsNotRestored = "ContentsNotRestored"

	// Appears as: reason in `picket why`, cause of a failed update
	// Cause: A canary [lost contact](../design/rollouts.md#a-canary-without-contact) with the other hosts while it ran the new pod.
	// Fix: Look for routes, firewall rules or interfaces that the new version changes. If the network was the cause, run
	// `picket rollout accept ds/NAME`, and apply the change again.
	CutOff = "CutOff"

	// Appears as: problem in `picket status` and the dashboard
	// Cause: The ConfigMap with the [fleet's defaults](updates.md#defaults) was deleted or is invalid.
	// Fix: Apply the ConfigMap again, or run `picket protect`. To end the protection, add `--off`.
	DefaultsLost = "DefaultsLost"

	// Appears as: rollout state, problem in `picket status`
	// Cause: A soak time has begun again several times, a wave waits for a pod of an earlier update that is down, or changes arrive faster
	// than the waves end.
	// Fix: Run `picket why ds/NAME`, which suggests a command. For frequent changes, shorten `picket.io/wave-soak`.
	Delayed = "Delayed"

	// Appears as: reason of `ConfigOutdated`
	// Cause: The pods use the contents that an undo or a rollback restored, while the ConfigMap still has the change.
	// Fix: Follow the message.
	EarlierContents = "EarlierContents"

	// Appears as: Warning event on the Node
	// Cause: The rollout continues without an [unreachable or unresponsive host](updates.md#unreachable-hosts).
	// Fix: None needed.
	Excluded = "Excluded"

	// Appears as: reason of `RolloutBlocked`, problem in `picket status`
	// Cause: A host is reachable, but has not applied the latest change, for example because its disk is full or its certificate is
	// outdated.
	// Fix: Read `picket logs node/HOST`, or remove the host with `picket delete node HOST`. If most hosts are behind, delete none: this
	// door may have no working connection, so apply changes on another door.
	HostBehind = "HostBehind"

	// Appears as: reason in `picket why`
	// Cause: The host waits for a host that has not acknowledged this update.
	// Shares the fix of: HostBehind
	Unacknowledged = "Unacknowledged"

	// Appears as: reason of `RolloutBlocked`, reason of a failed Job
	// Cause: The rollout waits for an [unreachable or unresponsive host](updates.md#unreachable-hosts). A Job fails if a host stays
	// unreachable for the progress deadline, or leaves the member list without a result.
	// Fix: [Bring the host back](../troubleshooting/README.md#a-host-is-notready), or [remove it](../hosts.md#remove-a-host). A wave also
	// needs a majority of the hosts, and `picket why` says how many to remove for that.
	HostLost = "HostLost"

	// Appears as: DaemonSet condition (reasons `WillCatchUp`, `LostAfterUpdate`, `MostHostsAway`)
	// Cause: All reachable hosts are up to date, and some selected hosts are unreachable. With `WillCatchUp`, they went off before their
	// turn, and `apply --wait` succeeds. With `LostAfterUpdate`, one of them has had the new pod, which may be the cause. With
	// `MostHostsAway`, this host reaches fewer than half of the selected hosts, and may itself be cut off. `picket why` then shows the
	// rollout as `Unavailable`.
	// Fix: Start the hosts, or repair the network. Remove a host that will not return.
	HostsAway       = "HostsAway"
	WillCatchUp     = "WillCatchUp"
	LostAfterUpdate = "LostAfterUpdate"
	MostHostsAway   = "MostHostsAway"

	// Appears as: reason of `RolloutBlocked` and `Stalled`
	// Cause: A new pod did not become available within the progress deadline or did not stay available, so the rollout has halted. No
	// rollback follows if, for example, the DaemonSet is new or not protected, or the old pods fail too.
	// Fix: [Find out why the pod fails](../troubleshooting/README.md#a-pod-does-not-start-or-keeps-crashing). Correct the manifest or the
	// Secret, or run the undo command that `picket why ds/NAME` prints. If the daemon starts slowly, raise the deadline.
	HostStuck = "HostStuck"

	// Appears as: reason of `Progressing`, Warning event on the DaemonSet, reason of a failed Job
	// Cause: A new pod did not become ready within `picket.io/progress-deadline`, or has restarted too often before that. In a Job, no host
	// could start for that long.
	// Shares the fix of: HostStuck
	ProgressDeadlineExceeded = "ProgressDeadlineExceeded"

	// Appears as: Warning event on the DaemonSet, reason in `picket why`
	// Cause: A new pod became available and then [failed](updates.md#pods-that-fail-later).
	// Shares the fix of: HostStuck
	FailedAfterUpdate = "FailedAfterUpdate"

	// Appears as: reason in `picket why`
	// Cause: The host waits for a host whose new pod has failed.
	// Shares the fix of: HostStuck
	Halted = "Halted"

	// Appears as: reason of `RolloutBlocked`
	// Cause: Pods that fail independently of the rollout use up `maxUnavailable`.
	// Fix: Repair these pods, or raise `maxUnavailable`.
	HostUnavailable = "HostUnavailable"

	// Appears as: reason in `picket why`
	// Cause: The host waits for a host that has no available pod.
	// Shares the fix of: HostUnavailable
	Unavailable = "Unavailable"

	// Appears as: rollout state, reason of a failed Job
	// Cause: No host matches the node selector, affinity and tolerations. That fails a Job, but is no problem for a DaemonSet.
	// Fix: Label the hosts, or correct the manifest.
	NoHosts = "NoHosts"

	// Appears as: problem in `picket status`
	// Cause: The DaemonSet has no revision history, so the host cannot create a pod.
	// Fix: Run `picket rollout restart ds/NAME` to create a revision.
	NoRevision = "NoRevision"

	// Appears as: Warning event on the Node
	// Cause: The rollout includes a skipped host again, or a door cannot save the decision to skip or include a host.
	// Fix: For an error, see [StorageFailed](#storagefailed).
	NotExcluded = "NotExcluded"

	// Appears as: problem in `picket status`
	// Cause: The host waits for an earlier pod of the DaemonSet to stop.
	// Fix: If this outlasts the grace period, look for [FailedKillPod](#failedkillpod) events.
	OthersHere = "OthersHere"

	// Appears as: rollout state, reason of `RolloutBlocked` and `Progressing` (`RolloutPaused`)
	// Cause: A user has paused the rollout.
	// Fix: Run `picket rollout resume ds/NAME`.
	Paused        = "Paused"
	RolloutPaused = "RolloutPaused"

	// Appears as: DaemonSet condition, rollout state, problem in `picket status`
	// Cause: The rollout is in progress. The condition is `False` if the rollout has halted, and `Unknown` if it is paused.
	// Fix: Wait with `picket rollout status ds/NAME`.
	Progressing = "Progressing"

	// Appears as: reason of `RolloutBlocked` and `Stalled`
	// Cause: The new placement of a [protected](updates.md#kinds-of-changes) DaemonSet would remove more than half of its pods.
	// Fix: Correct `nodeSelector`, the affinity or the tolerations. If the removal is intended, run `picket rollout promote ds/NAME`.
	RemovalHeld = "RemovalHeld"

	// Appears as: problem in `picket status`, reason of `UpdateFailed`
	// Cause: A revision that has failed was applied again, and no canary has passed yet.
	// Fix: Wait if the cause was temporary. Otherwise apply a corrected manifest.
	Retrying = "Retrying"

	// Appears as: Warning event on the DaemonSet or Node
	// Cause: A revision failed, but the automatic rollback did not happen. For example, all earlier revisions have also failed.
	// Fix: Apply a manifest that works, or run the undo command that `picket why ds/NAME` prints.
	RollbackFailed = "RollbackFailed"

	// Appears as: Warning event on the DaemonSet
	// Cause: Most pods failed after a rollback, so picketd has [returned to your change](../design/rollouts.md#checking-the-verdict).
	// Fix: If you do not want the change, run `picket rollout undo ds/NAME`.
	RollbackReverted = "RollbackReverted"

	// Appears as: rollout state, problem in `picket status`, Warning event on the DaemonSet, reason of `Progressing`, `RolloutBlocked` and
	// `Stalled`
	// Cause: A revision failed, and picketd [restored an earlier revision](updates.md#automatic-rollback).
	// Fix: Follow [After an automatic rollback](../rollouts.md#after-an-automatic-rollback).
	RolledBack = "RolledBack"

	// Appears as: DaemonSet condition, Warning event on the DaemonSet
	// Cause: The rollout does not continue by itself.
	// Fix: See [A rollout is stuck](../rollouts.md#troubleshooting).
	RolloutBlocked = "RolloutBlocked"

	// Appears as: rollout state, problem in `picket status`
	// Cause: The rollout needs your action, or waits for a registry to confirm an image.
	// Shares the fix of: RolloutBlocked
	Blocked = "Blocked"

	// Appears as: reason of `ConfigOutdated`
	// Cause: A Secret that the pods require was deleted. [Ten minutes later](updates.md#secrets), running pods keep their files, but no
	// container can start.
	// Fix: Apply the Secret again, or remove it from the pod template.
	SecretDeleted = "SecretDeleted"

	// Appears as: DaemonSet condition
	// Cause: The update was rolled back, has halted, would remove most pods, or stays held by an anomaly. The condition tells clients such
	// as Helm 4 to stop waiting. It is not set while the old pods fail too, because that update may still continue.
	// Fix: Run `picket why ds/NAME`, and apply a corrected manifest.
	Stalled = "Stalled"

	// Appears as: problem in `picket status`
	// Cause: With `maxSurge`, the new pod does not become ready beside the old pod. The old pod keeps running.
	// Fix: Run `picket events --types Warning` to find the cause. Check that the daemon can run twice on one host.
	SurgePodFails = "SurgePodFails"

	// Appears as: DaemonSet condition (reason `PodInTrouble`), problem in `picket status`
	// Cause: In an update with waves or automatic rollback, a new pod was disrupted, has an error, or has not been ready for 30 seconds.
	// Fix: Run `picket why ds/NAME` for the pod's error. Wait, or run `picket rollout undo ds/NAME`.
	UpdateAtRisk = "UpdateAtRisk"
	PodInTrouble = "PodInTrouble"

	// Appears as: DaemonSet condition (reasons `RolledBack`, `Halted` and `Retrying`)
	// Cause: An update has failed, and was neither corrected nor accepted.
	// Fix: Run `picket why ds/NAME`, and apply a corrected manifest.
	UpdateFailed = "UpdateFailed"

	// Appears as: rollout state, reason of `Progressing`, reason in `picket why` (`OnDelete`)
	// Cause: The update strategy is `OnDelete`.
	// Fix: Delete each pod that you want to update.
	WaitingForDelete = "WaitingForDelete"
	OnDelete         = "OnDelete"

	// Appears as: reason of `RolloutBlocked` and of a Job's `Blocked`
	// Cause: The current wave has the soak time `Hold`, so the next wave needs your approval.
	// Fix: Check the updated hosts. Then run `picket rollout promote` for the DaemonSet or Job, or undo the change.
	WaveHeld = "WaveHeld"

	// Appears as: rollout state
	// Cause: The wave has finished, and waits for you.
	// Shares the fix of: WaveHeld
	Held = "Held"

	// Appears as: reason of `RolloutBlocked`
	// Cause: No host of the current wave has run the new revision. The reason also appears if a host runs an earlier release that does not
	// support waves.
	// Fix: Run `picket why ds/NAME`, and repair the hosts that it lists. `picket rollout promote ds/NAME` continues without a test of the
	// revision.
	WaveStuck = "WaveStuck"

	// Appears as: reason of `RolloutBlocked` and of a Job's `Blocked`
	// Cause: The next turn waits for the [maintenance window](updates.md#maintenance-windows).
	// Fix: To start now, run `picket rollout resume ds/NAME --ignore-window`, or `picket annotate job/NAME picket.io/window-`.
	WindowClosed = "WindowClosed"
)
