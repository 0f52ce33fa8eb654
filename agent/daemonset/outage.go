package daemonset

import (
	"slices"
	"time"

	"github.com/picketd/picket/internal/spec/protect"
)

// outage is what a host with a new pod knows about failures of the pods that the update has not reached.
type outage struct {
	// Unrelated: these pods already failed while this host's old pod worked, so they do not explain a new pod that never becomes available.
	Unrelated bool `json:",omitempty"`
	// Shared: they have failed together with the new pod, until Ended. A failure then halts the update, but starts no rollback.
	Shared bool      `json:",omitempty"`
	Ended  time.Time `json:",omitzero"`
	// Began is when they began to fail. Expired: they have postponed the rollback for a progress deadline. The new pod may be what breaks them.
	Began   time.Time `json:",omitzero"`
	Expired bool      `json:",omitempty"`
}

// oldPods returns the state of the pods that the update has not reached, and schedules a wake-up for its next change.
func (a *attempt) oldPods() oldPodsState {
	a.wakeAt(a.peers().recheck)
	return a.peers().oldPodsState()
}

// resetOutage forgets the outage of the previous attempt. worked is whether the pod that is replaced was available and stable.
func (a *attempt) resetOutage(worked bool) {
	a.m.Outage = outage{Unrelated: a.oldPods() == oldPodsFail && (worked || a.m.Outage.Unrelated)}
}

// followOutage maintains Memory.Outage. The old pods may recover before the new pod has failed, so the host remembers that they failed.
func (a *attempt) followOutage() {
	m, o := a.m, &a.m.Outage
	if !a.hasDeadline() && !a.watchesCurrent() || a.view.Common.Level < watchLevel {
		*o = outage{}
		return
	}
	o.Expired = o.Expired && a.hasFailed()
	if o.Expired {
		return
	}
	if _, works := a.soleAvailablePod(); works && !o.Shared || a.awaitsStatuses() {
		return
	}
	switch {
	case a.oldPods() == oldPodsFail:
		*o = outage{Unrelated: o.Unrelated, Shared: !o.Unrelated, Began: o.Began}
		a.limitOutage()
	case o.Shared && (o.Ended.IsZero() || o.Ended.After(a.now)):
		o.Ended = a.now
		a.wakeAt(a.now.Add(outageRecovery))
	case !o.Shared || a.hasPassed(o.Ended.Add(outageRecovery)):
		*o = outage{}
	}
	if o.Shared && !m.Watch.wasAvailable() {
		m.Watch.forgive()
	}
}

// limitOutage ends the wait for failing old pods after a progress deadline, at a time when they and the new pod are down. After a return, a
// rollback is already known not to help.
func (a *attempt) limitOutage() {
	o := &a.m.Outage
	if !a.checksVerdict() || !rollsBack(a.view.DaemonSet) || protect.HasReturned(a.view.DaemonSet.Annotations) {
		return
	}
	if o.Began.IsZero() || a.isFuture(o.Began) {
		o.Began = a.now
	}
	allAreDown := a.peers().oldPodIsDown && !slices.ContainsFunc(a.pods, func(pod Pod) bool { return pod.Ready && a.isCurrent(pod) })
	if a.hasExpired(o.Began) && allAreDown && a.hasFailed() {
		*o = outage{Expired: true}
	}
}

// hasFailed reports whether the pod has missed its limit or halts the update, whatever the cause.
func (a *attempt) hasFailed() bool { return a.m.Stuck || a.m.Watch.Verdict.Halts() }

// isStuckInOutage reports whether the attempt has missed its limit while old pods fail too.
func (a *attempt) isStuckInOutage() bool { return a.m.Stuck && a.m.Outage.Shared }

// afterTurn returns what still applies when the new pod has been available.
func (o outage) afterTurn() outage {
	o.Unrelated = false
	return o
}
