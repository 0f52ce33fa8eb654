package daemonset

import (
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

// resetOutage forgets the outage of the previous attempt. worked is whether the pod that is replaced was available and stable.
func (a *attempt) resetOutage(worked bool) {
	a.awaitOldPods()
	oldPodsFailAlready := a.peers().oldPodsState() == oldPodsFail
	sparesThisHost := worked || a.m.Outage.Unrelated
	a.m.Outage = outage{Unrelated: oldPodsFailAlready && sparesThisHost}
}

// followOutage maintains Memory.Outage. The old pods may recover before the new pod has failed, so the host remembers that they failed.
func (a *attempt) followOutage() {
	o := &a.m.Outage
	triesRevision := a.hasDeadline() || a.watchesCurrent()
	if !triesRevision {
		*o = outage{}
		return
	}
	// An expired outage stays expired for as long as the pod fails.
	o.Expired = o.Expired && a.hasFailed()
	if o.Expired {
		return
	}
	// A new pod that works needs no excuse.
	if _, ok := a.soleAvailablePod(); ok && !o.Shared {
		return
	}
	if a.peers().unknown {
		a.awaitStatuses()
		return
	}
	a.awaitOldPods()
	if a.peers().oldPodsState() == oldPodsFail {
		*o = outage{Unrelated: o.Unrelated, Shared: !o.Unrelated, Began: o.Began}
		a.limitOutage()
	} else {
		a.endOutage()
	}
	if !o.Shared {
		return
	}
	// Once the pod has been available, judgeUpdate forgives the disruptions if they halt the update.
	if a.phase().awaitsFirstStart() {
		a.m.Watch.forgive()
	}
}

// endOutage forgets the outage when the old pods have worked for outageRecovery.
func (a *attempt) endOutage() {
	o := &a.m.Outage
	if !o.Shared {
		*o = outage{}
		return
	}
	if o.Ended.IsZero() || a.isFuture(o.Ended) {
		o.Ended = a.now
	}
	end := o.Ended.Add(outageRecovery)
	a.wakeAt(end)
	if a.hasPassed(end) {
		*o = outage{}
	}
}

// limitOutage ends the wait for failing old pods after a progress deadline, at a time when they and the new pod are down.
func (a *attempt) limitOutage() {
	o, ds := &a.m.Outage, a.view.DaemonSet
	// After a return, a rollback is already known not to help.
	rollbackMayHelp := rollsBack(ds) && !protect.HasReturned(ds.Annotations)
	if !a.isProtected() || !rollbackMayHelp {
		return
	}
	if o.Began.IsZero() || a.isFuture(o.Began) {
		o.Began = a.now
	}
	end := a.deadlineAfter(o.Began)
	if !a.hasPassed(end) {
		a.wakeAt(end)
		return
	}
	allAreDown := a.peers().oldPodIsDown && !a.hasReadyCurrentPod()
	if allAreDown && a.hasFailed() {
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
