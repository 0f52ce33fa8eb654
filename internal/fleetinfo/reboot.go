package fleetinfo

import (
	"encoding/json"
	"time"
)

// Annotations of a Node that describe reboots. Users cannot write them.
const (
	// AnnotationRebooting is a Reboot in JSON.
	AnnotationRebooting = "picket.io/rebooting"
	// AnnotationCanReboot is a RebootSupport.
	AnnotationCanReboot = "picket.io/can-reboot"
	// AnnotationRebootRequired is a RebootNeed.
	AnnotationRebootRequired = "picket.io/reboot-required"
)

// Reboot is the reboot of a host for a Job. It lasts from shortly before the shutdown until the host's daemons are available again.
type Reboot struct {
	Job      string    `json:"job"` // namespace/name
	Since    time.Time `json:"since"`
	Deadline time.Time `json:"deadline"`
	// Overdue means that the deadline has passed. The agent that serves the Node decides this, so clients need not compare clocks.
	Overdue bool `json:"overdue,omitempty"`
}

// RebootOf returns the reboot in the annotations of a Node, which may be overdue.
func RebootOf(annotations map[string]string) (r Reboot, ok bool) {
	text, ok := annotations[AnnotationRebooting]
	if !ok || json.Unmarshal([]byte(text), &r) != nil {
		return Reboot{}, false
	}
	return r, true
}

// IsRebooting reports whether the Node with these annotations reboots on purpose, and is not overdue.
func IsRebooting(annotations map[string]string) bool {
	r, ok := RebootOf(annotations)
	return ok && !r.Overdue
}

// Annotation returns the value of AnnotationRebooting; "" for the zero value.
func (r Reboot) Annotation() string {
	if r.Job == "" {
		return ""
	}
	text, _ := json.Marshal(r) // fails only for a year above 9999
	return string(text)
}

// RebootSupport says whether picketd can reboot its host, and would return from the reboot.
type RebootSupport string

// The values of RebootSupport.
const (
	RebootNoService  RebootSupport = ""
	RebootSupported  RebootSupport = "Yes"
	RebootNotEnabled RebootSupport = "NotEnabled"
	RebootEphemeral  RebootSupport = "Ephemeral"
)

// Obstacle returns why the host cannot reboot; "" if it can.
func (s RebootSupport) Obstacle() string {
	switch s {
	case RebootSupported:
		return ""
	case RebootNotEnabled:
		return "picketd would not start after the reboot; run on the host: systemctl enable picketd"
	case RebootEphemeral:
		return "an ephemeral host leaves the fleet when it shuts down"
	}
	return "picketd does not run as the systemd service picketd.service"
}

// WhyCannotReboot returns why the Node with these annotations cannot reboot; "" if it can.
func WhyCannotReboot(annotations map[string]string) string {
	return RebootSupport(annotations[AnnotationCanReboot]).Obstacle()
}

// RebootNeed says whether a host requires a reboot, for example after a kernel update.
type RebootNeed string

// The values of RebootNeed.
const (
	RebootUnchecked   RebootNeed = "" // the check is expensive, so the host runs it only in its turn
	RebootRequired    RebootNeed = "Yes"
	RebootNotRequired RebootNeed = "No"
	RebootNeedUnknown RebootNeed = "Unknown" // picket has no check for the distribution
)
