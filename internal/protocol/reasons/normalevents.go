package reasons

// Normal events.
const (
	// Meaning: These events of pods and DaemonSets mean the same as in Kubernetes.
	Created              = "Created"
	Started              = "Started"
	Killing              = "Killing"
	Pulling              = "Pulling"
	Pulled               = "Pulled"
	SuccessfulCreate     = "SuccessfulCreate"
	SuccessfulDelete     = "SuccessfulDelete"
	SucceededDaemonPod   = "SucceededDaemonPod"
	TaintManagerEviction = "TaintManagerEviction"

	// Meaning: A condition of the host has changed.
	NodeReady                 = "NodeReady"
	Shutdown                  = "Shutdown"
	NodeHasDiskPressure       = "NodeHasDiskPressure"
	NodeHasInsufficientMemory = "NodeHasInsufficientMemory"
	NodeHasInsufficientPID    = "NodeHasInsufficientPID"
	NodeHasNoDiskPressure     = "NodeHasNoDiskPressure"
	NodeHasSufficientMemory   = "NodeHasSufficientMemory"
	NodeHasSufficientPID      = "NodeHasSufficientPID"

	// Meaning: A host deleted a pod to replace it with a new revision.
	RollingUpdate = "RollingUpdate"

	// Meaning: The pod got a new revision without a restart, because that revision [does not change it](../design/revisions.md#relabeled-pods).
	Relabeled = "Relabeled"

	// Meaning: The registry reported another digest for a tag whose lookup had failed, so picketd started a rollout.
	ImagesChanged = "ImagesChanged"

	// Meaning: picketd asks systemd to [reboot the host](../jobs.md#reboot-hosts) for a Job, or another host sees it go down for that
	// reboot.
	Rebooting = "Rebooting"

	// Meaning: A manifest file has created or changed the objects in the message.
	ManifestApplied = "ManifestApplied"

	// Meaning: A manifest file was removed. Its objects stay until you run `picket prune`.
	ManifestRemoved = "ManifestRemoved"

	// Meaning: A manifest file has an object of a [kind that picket skips](kinds.md).
	ManifestSkipped = "ManifestSkipped"

	// Meaning: An object was deleted, because no manifest file defines it any more.
	Pruned = "Pruned"

	// Meaning: Objects from before the host joined, or from an archived state, were added to the fleet.
	TakenAlong = "TakenAlong"

	// Meaning: picketd generated a state key, or re-encrypted its Secrets with a new state key.
	StateKeyMade     = "StateKeyMade"
	StateKeyReplaced = "StateKeyReplaced"

	// Meaning: An [upgrade](../upgrades.md) was finished.
	FleetLevelRaised = "FleetLevelRaised"

	// Meaning: picketd started or stopped serving the kubelet API to pods.
	KubeletAPIServed    = "KubeletAPIServed"
	KubeletAPINotServed = "KubeletAPINotServed"

	// Meaning: picketd cannot serve the pod API on this host, and none of its pods needs the API. The message says why.
	PodAPINotServed = "PodAPINotServed"

	// Meaning: picketd removed the Node conditions and annotations of a daemon that no longer runs on the host.
	DaemonFieldsExpired = "DaemonFieldsExpired"
)
