// Package verdict has the outcome of a DaemonSet's update, and what it means to each client. The agent decides it once, in daemonset.Judge,
// and shows it in the DaemonSet's conditions.
package verdict

import (
	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// State is where an update stands.
type State string

// These are the states.
const (
	Progressing State = "Progressing"

	// In these states, all reachable hosts have a pod of the revision, or need none.
	Complete           State = "Complete"           // all these pods are available
	NoHosts            State = "NoHosts"            // the DaemonSet selects no host
	WaitingForRegistry State = "WaitingForRegistry" // the pods run a fallback image
	Degraded           State = "Degraded"           // most pods are available
	Unavailable        State = "Unavailable"        // at least half of the pods are not
	OutOfReach         State = "OutOfReach"         // most of the selected hosts are unreachable

	// In these states, the update waits as the user has asked.
	Paused           State = "Paused"
	Held             State = "Held" // until a promotion
	WaitingForWindow State = "WaitingForWindow"
	WaitingForDelete State = "WaitingForDelete"

	Blocked    State = "Blocked" // by a fault that is no failure of the revision
	Halted     State = "Halted"  // the revision has failed
	RolledBack State = "RolledBack"
)

// Verdict is the outcome of an update so far.
type Verdict struct {
	State State
	// Reason is that of the condition RolloutBlocked, if State.HasBlocker.
	Reason string
	// Away is the reason of the condition HostsAway, if only unreachable hosts are left.
	Away string
	// Final: the update has failed, and picket takes no further step.
	Final bool
	// NeedsUser: the update has not failed, but a user must decide how it continues.
	NeedsUser bool
	// RunsFallback: the new pods run an image that may be outdated, so no wait ends with success.
	RunsFallback bool
}

// HasBlocker reports whether the condition RolloutBlocked explains the state.
func (s State) HasBlocker() bool {
	return s == Held || s == WaitingForWindow || s == Blocked || s == Halted
}

// WaitsAsAsked reports whether only a setting of the DaemonSet keeps the update from continuing.
func (s State) WaitsAsAsked() bool {
	return s == Paused || s == Held || s == WaitingForWindow || s == WaitingForDelete
}

// OfUnavailablePods returns the state of an update that has reached all hosts, but some of whose pods are not available.
func OfUnavailablePods(s appsv1.DaemonSetStatus) State {
	if 2*s.NumberAvailable <= s.DesiredNumberScheduled {
		return Unavailable
	}
	return Degraded
}

// Fails reports whether a client that waits for the update ends with an error. A state that picket is about to leave by itself fails none.
func (v Verdict) Fails() bool { return v.Final || v.NeedsUser }

// IsStalled reports whether Helm 4 and the Ansible role stop waiting too. They keep waiting for a wave without hosts, because their run may
// add those hosts, and for a window.
func (v Verdict) IsStalled() bool {
	return v.Fails() && v.Reason != reasons.WaveStuck && v.State != WaitingForWindow
}

// IsComplete reports whether the update has nothing left to do on the hosts that are reachable.
func (v Verdict) IsComplete() bool { return v.State == Complete || v.State == NoHosts }

// IsCompleteEverywhere is IsComplete if no selected host is unreachable. rollout status waits for that, as in Kubernetes.
func (v Verdict) IsCompleteEverywhere() bool { return v.IsComplete() && v.Away == "" }

// AwaitsGate reports whether the update waits for a promotion or its window. That ends the wait of picket's own commands with success.
func (v Verdict) AwaitsGate() bool {
	return (v.State == Held || v.State == WaitingForWindow) && !v.Fails() && !v.RunsFallback
}
