package job

import (
	"cmp"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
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
	// Until is when the host's soak time ends, or its time to settle after a reboot.
	Until metav1.Time `json:"until,omitzero"`
}

// These are some of the values of Host.Reason.
const (
	HostUnreachable = "Unreachable"
	HostRemoved     = "Removed"
	HostNoStatus    = "NoStatus"
	HostJobFinished = "JobFinished"
	HostNotReturned = "NotReturned" // from its reboot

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
	d := Host{Node: h.name, State: h.state, Attempts: int(h.job.Attempts), Wave: int(h.wave), Unreachable: h.failed}
	d.Since = metav1.NewTime(h.since)
	if h.job.Exited {
		d.ExitCode = new(int32(h.job.ExitCode))
	}
	if s.HasPod {
		d.Pod = daemonset.PodName(f.Job.Name, s.PodUID)
	}

	why := h.cause()
	d.Until = metav1.NewTime(why.end(s.Detail))
	switch {
	case h.state.isFinal() && why == causeNone:
		// A result without a cause needs no explanation.
	case h.removed && !h.state.isFinal():
		return d.because(HostRemoved, "the host is no longer in the member list")
	case h.isAway():
		return d.because(HostUnreachable, "the host was unreachable or not ready when the Job was created")
	case h.failed && h.state == Rebooting:
		return d.because(causeGoingDown.word(), "the host is rebooting")
	case h.failed && !h.isSettled():
		return d.because(HostUnreachable, "the host is unreachable")
	case !h.reported:
		return d.because(HostNoStatus, "the host has not reported on this Job")
	case why != causeNone:
		return d.because(why.word(), explainCause(why, s, d))
	case s.Code != daemonset.CodeNone:
		return d.because(s.Code.String(), s.Explain(f.Job.Name))
	case h.state == Waiting:
		return d.because(reasons.AwaitingTurn, "waiting for its turn")
	}
	return d
}

// because returns h with a reason and a message.
func (h Host) because(reason, message string) Host {
	h.Reason = reason
	h.Message = message
	return h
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

	attemptFailed := why == causePodFailed || why == causeNotStarted || why == causePodLost
	if d.State == Running && attemptFailed {
		return fmt.Sprintf("waiting for attempt %d: %s", d.Attempts+1, text)
	}
	return text
}

// ExitText describes ExitCode, which must be set. It is the whole Message if no more is known.
func (h Host) ExitText() string { return fmt.Sprint("exit code ", *h.ExitCode) }

// afterFinish returns the state of a host in a finished Job.
func (h Host) afterFinish() Host {
	wasUnreachable := h.Unreachable || h.Reason == HostUnreachable
	switch {
	case h.State == Waiting && wasUnreachable:
		h.State = Missed
	case h.State == Waiting:
		h.State = Missed
		return h.because(HostJobFinished, "the Job finished before the host's turn")
	case h.State == Rebooting && h.Unreachable:
		h.State = Interrupted
		return h.because(HostNotReturned, "the host has not returned from its reboot")
	case h.State == Running && h.Unreachable:
		h.State = Interrupted
		h.Message += ", and was running the Job"
	}
	return h
}
