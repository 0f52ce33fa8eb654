package job

import (
	"cmp"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// Host is the state of a Job on one host, for users.
type Host struct {
	Node  string `json:"node"`
	State State  `json:"state"`
	// Reason is one word, and Message a sentence. Both are empty if the state says everything.
	Reason  string `json:"reason,omitempty"`
	Message string `json:"message,omitempty"`
	// ExitCode is that of the last attempt; nil if there is none.
	ExitCode *int32 `json:"exitCode,omitempty"`
	Attempts int    `json:"attempts,omitempty"`
	// Pod is the name of the pod of the last attempt, if it exists.
	Pod string `json:"pod,omitempty"`
	// Wave is the number of the host's wave, from 1; 0 if there are no waves.
	Wave int `json:"wave,omitempty"`
	// Unreachable is set if the other fields are from the last status of a host that is unreachable.
	Unreachable bool `json:"unreachable,omitempty"`
	// Since is when the state began, if that is known.
	Since metav1.Time `json:"since,omitzero"`
}

// These are some of the values of Host.Reason.
const (
	HostUnreachable  = "Unreachable"
	HostRemoved      = "Removed"
	HostNoStatus     = "NoStatus"
	HostJobFinished  = "JobFinished"
	HostNotReturned  = "NotReturned" // from its reboot
	HostAwaitingTurn = reasons.AwaitingTurn

	HostRebootNotRequired = "RebootNotRequired"
	// HostBusy and HostCheckingBefore are why a host in its turn does not reboot yet.
	HostBusy           = "Busy"
	HostCheckingBefore = "CheckingBefore"
	// HostRelapsed: the host has succeeded, but has broken afterwards, which fails the Job.
	HostRelapsed = "Relapsed"
	// HostNoDetails: only the finish says that the host has succeeded. The host's last status may still arrive.
	HostNoDetails = "NoDetails"
)

// describe returns the state of a host while the Job is not finished.
func (f *fleet) describe(h *host) Host {
	s := f.statusOf(h.name).Status
	d := Host{Node: h.name, State: h.state, Attempts: int(h.job.Attempts), Wave: int(h.wave), Unreachable: h.failed, Since: metav1.NewTime(h.since)}
	if h.job.Exited {
		code := int32(h.job.ExitCode)
		d.ExitCode = &code
	}
	if s.HasPod {
		d.Pod = daemonset.PodName(f.Job.Name, s.PodUID)
	}
	switch why := h.cause(); {
	case h.state.isFinal() && why == causeNone:
	case h.removed && !h.state.isFinal():
		d.Reason, d.Message = HostRemoved, "the host is no longer in the member list"
	case h.isAway():
		d.Reason, d.Message = HostUnreachable, "the host was unreachable or not ready when the Job was created"
	case h.failed && h.state == Rebooting:
		d.Reason, d.Message = causeGoingDown.word(), "the host is rebooting"
	case h.failed && !h.isSettled():
		d.Reason, d.Message = HostUnreachable, "the host is unreachable"
	case !h.reported:
		d.Reason, d.Message = HostNoStatus, "the host has not reported on this Job"
	case why != causeNone:
		d.Reason, d.Message = why.word(), explainCause(why, s, d)
	case s.Code != daemonset.CodeNone:
		d.Reason, d.Message = s.Code.String(), s.Explain(f.Job.Name)
	case h.state == Waiting:
		d.Reason, d.Message = HostAwaitingTurn, "waiting for its turn"
	}
	return d
}

// explainCause returns the text for a host whose status has a cause. Only this host's own status has the whole detail.
func explainCause(why Cause, s daemonset.Status, d Host) string {
	text := cmp.Or(s.Reason, why.text(s.Detail))
	if why == causePodFailed && d.ExitCode != nil {
		text = fmt.Sprintf("%s (%s)", text, d.ExitText())
		if s.Detail == "" {
			text = d.ExitText()
		}
	}
	if d.State == Running && (why == causePodFailed || why == causeNotStarted || why == causePodLost) {
		return fmt.Sprintf("waiting for attempt %d: %s", d.Attempts+1, text)
	}
	return text
}

// ExitText describes ExitCode, which must be set. It is the whole Message if no more is known.
func (h Host) ExitText() string { return fmt.Sprint("exit code ", *h.ExitCode) }

// afterFinish returns the state of a host in a finished Job.
func (h Host) afterFinish() Host {
	switch {
	case h.State == Waiting && (h.Unreachable || h.Reason == HostUnreachable):
		h.State = Missed
	case h.State == Waiting:
		h.State, h.Reason, h.Message = Missed, HostJobFinished, "the Job finished before the host's turn"
	case h.State == Rebooting && h.Unreachable:
		h.Reason, h.Message = HostNotReturned, "the host has not returned from its reboot"
		h.State = Interrupted
	case h.State == Running && h.Unreachable:
		h.State, h.Message = Interrupted, h.Message+", and was running the Job"
	}
	return h
}
