// Package reasons has the reasons in a pod's status that the pod's worker writes and the planner reads.
package reasons

// RestartingAll is the kubelet's reason of a container that was stopped, and waits, because a restart rule restarts all containers.
const RestartingAll = "RestartingAllContainers"

// Lost is the kubelet's reason of a container that has ended with an unknown exit code, for example in a power failure.
const Lost = "Unknown"

// These are reasons why a host cannot create its next pod. They say nothing about the pod.
const (
	NotStarted            = "NotStarted" // the host cannot save that its turn begins
	ContainerdUnavailable = "ContainerdUnavailable"
)

// UnstablePrefix begins the message of an unstable pod's condition. A pod condition has no field for a container, so clients of all releases
// find the container by this prefix.
func UnstablePrefix(container string) string { return "container " + container + " " }
