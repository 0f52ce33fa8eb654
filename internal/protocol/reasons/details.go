package reasons

// A pod's worker gives the planner a text of the form "Reason: message". These reasons occur only there.
const (
	NotStarted            = "NotStarted" // the host cannot save that its turn begins
	ContainerdUnavailable = "ContainerdUnavailable"
	ReadinessProbeFailed  = "readiness probe failed"
	ImageHealthCheck      = "the image's HEALTHCHECK, which --no-healthcheck turns off"
)

// UnstablePrefix begins the message of an unstable pod's condition. A pod condition has no field for a container, so clients of all releases
// find the container by this prefix.
func UnstablePrefix(container string) string { return "container " + container + " " }
