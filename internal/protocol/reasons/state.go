package reasons

// The agent's state.
const (
	// Appears as: Node condition (reason `ObjectsMissing`)
	// Cause: The host has lost its state, or a door lacks some objects.
	// Fix: See [Recover missing data](../recovery.md#recover-missing-data).
	DataMissing    = "DataMissing"
	ObjectsMissing = "ObjectsMissing"

	// Appears as: Warning event on the Node
	// Cause: The host cannot update its entry in the member list, so it cannot continue with a rollout.
	// Fix: Correct the [storage failure](#storagefailed). picketd retries.
	EntryNotRaised = "EntryNotRaised"

	// Appears as: Warning event on the Node
	// Cause: The first host of a new fleet cannot store the fleet's initial objects. It retries at the next write.
	// Shares the fix of: EntryNotRaised
	FleetNotInitialized = "FleetNotInitialized"

	// Appears as: Warning event on the Node
	// Cause: A door could not give a DaemonSet the fleet's defaults or other canaries.
	// Shares the fix of: EntryNotRaised
	DefaultsNotCopied = "DefaultsNotCopied"

	// Appears as: Warning event on the Node
	// Cause: A door cannot create the revision for a changed ConfigMap.
	// Shares the fix of: EntryNotRaised
	RevisionNotCreated = "RevisionNotCreated"

	// Appears as: Warning event on the Node
	// Cause: The host cannot record that a pod keeps running under a new revision.
	// Shares the fix of: EntryNotRaised
	FailedRelabel = "FailedRelabel"

	// Appears as: Warning event on the Node
	// Cause: A door cannot save the start of the next wave.
	// Shares the fix of: EntryNotRaised
	WaveNotBegun = "WaveNotBegun"

	// Appears as: Warning event on the Node
	// Cause: A door cannot save that a wave has failed its check. This door does not end the wave meanwhile.
	// Shares the fix of: EntryNotRaised
	WaveNotFailed = "WaveNotFailed"

	// Appears as: Warning event on the Node
	// Cause: A door cannot finish or delete a Job.
	// Shares the fix of: EntryNotRaised
	JobNotFinished = "JobNotFinished"

	// Appears as: Warning event on the Node
	// Cause: All hosts run the new release, but this door cannot finish the upgrade automatically.
	// Fix: Correct the reported error, or run `picket finish-upgrade` on another door.
	LevelNotRaised = "LevelNotRaised"

	// Appears as: Warning event on the Node
	// Cause: A newer release has written data in `dataDir` that this release cannot read.
	// Fix: Install the newer release again.
	NewerFormat = "NewerFormat"

	// Appears as: Warning event on the Node
	// Cause: picketd cannot delete obsolete data from its state file, or the [list of deleted objects](limits.md#deleted-objects) is full.
	// Fix: Correct the [storage failure](#storagefailed), or start a door if none is reachable. A full list cannot be emptied.
	NotForgotten = "NotForgotten"

	// Appears as: Warning event on the Node
	// Cause: The host cannot add objects from before it joined, or from an archived state, to the fleet.
	// Fix: Correct the reported error, or apply the manifests through a door.
	NotTakenAlong = "NotTakenAlong"

	// Appears as: Warning event on the Node
	// Cause: picketd has hit a bug. Pods keep running, and picketd retries at least every minute. It restarts if a step of its main loop
	// fails three times in a row.
	// Fix: Report the bug, and attach a [support bundle](../troubleshooting/README.md#create-a-support-bundle).
	Panic = "Panic"

	// Appears as: Node condition (reason `CannotWrite`)
	// Cause: A door cannot write or rotate its [snapshots](../recovery.md#restore-a-snapshot).
	// Fix: Correct the reported error.
	SnapshotFailed = "SnapshotFailed"

	// Appears as: Warning event on the Node
	// Cause: A snapshot is damaged, or its state key is missing.
	// Fix: Check the disk. picketd writes a new snapshot, unless the host reports [DataMissing](#datamissing).
	SnapshotUnreadable = "SnapshotUnreadable"

	// Appears as: Node condition, Warning event on the Node
	// Cause: Data in `dataDir` is unreadable, and no other host has a copy.
	// Fix: Check the disk with `dmesg`. Apply the affected objects again, or [restore them](../recovery.md).
	StateDamaged = "StateDamaged"

	// Appears as: Warning event on the pod
	// Cause: picketd rebuilt the pod's unreadable status from its containers.
	// Fix: If the event recurs, check the disk of `dataDir`.
	StateRebuilt = "StateRebuilt"

	// Appears as: Node condition, Warning event on the Node
	// Cause: picketd archived its state file, because the file was damaged or the host has another fleet name or CA.
	// Fix: Follow the message, or apply the listed objects again.
	StateSetAside = "StateSetAside"

	// Appears as: Node condition (reason `CannotWrite`)
	// Cause: A disk that picketd writes to is [full, read-only or not responding](../resource-pressure.md#full-or-failing-disks).
	// Fix: Free space, or repair the file system. picketd recovers by itself.
	StorageFailed = "StorageFailed"

	// Appears as: Warning event on the Node
	// Cause: picketd cannot save its copy of the last valid configuration.
	// Shares the fix of: StorageFailed
	ConfigurationNotKept = "ConfigurationNotKept"

	// Appears as: Warning event on the Node
	// Cause: picketd cannot save its copy of the last valid certificates.
	// Shares the fix of: StorageFailed
	CertificateNotKept = "CertificateNotKept"

	// Appears as: Warning event on the Node
	// Cause: picketd cannot save and send this host's Node.
	// Shares the fix of: StorageFailed
	HostNotTold = "HostNotTold"

	// Appears as: Warning event on the Node
	// Cause: The host cannot save its progress, so it neither updates its pod nor starts a Job. `picket why job/NAME` shows the reason
	// `CannotSave`.
	// Shares the fix of: StorageFailed
	NotRemembered = "NotRemembered"

	// Appears as: Warning event on the Node
	// Cause: picketd must evict a pod, but cannot save the eviction.
	// Shares the fix of: StorageFailed
	EvictionFailed = "EvictionFailed"

	// Appears as: Warning event on the pod
	// Cause: picketd does not know the DaemonSet of a running pod, for example because the state file was lost.
	// Fix: Apply the DaemonSet again, or stop the pod with `picket delete pod`.
	UnknownDaemonSet = "UnknownDaemonSet"

	// Appears as: Node condition (reason `DaemonSetUnknown`)
	// Cause: Containers are running for DaemonSets that picketd does not know. picketd does not update or stop them.
	// Fix: Follow the message.
	UnmanagedContainers = "UnmanagedContainers"
	DaemonSetUnknown    = "DaemonSetUnknown"

	// Appears as: Warning event on the Node
	// Cause: picketd has no record of a running container's pod.
	// Shares the fix of: UnmanagedContainers
	UnknownPod = "UnknownPod"

	// Appears as: Warning event on the Node, reason of `StateDamaged`
	// Cause: A stored object cannot be decoded. It is damaged, or it was written by a newer release.
	// Fix: Upgrade the host if other hosts run a newer release. Otherwise, apply the object again.
	UnreadableObject = "UnreadableObject"

	// Appears as: Warning event on the Node, and problem in `picket status` and the dashboard
	// Cause: The upgraded hosts wait for the hosts that are not upgraded yet. They keep their containers running, but they reject changes
	// and update no pod. This happens only if the fleet comes from a release that cannot run beside this one.
	// Fix: [Upgrade the listed hosts](../upgrades.md#upgrade-in-one-go), or remove those that are permanently gone with
	// `picket delete node`.
	UpgradeIncomplete = "UpgradeIncomplete"
)
