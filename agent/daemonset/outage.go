package daemonset

import "time"

// outage is what a host with a new pod knows about failures of the pods that the update has not reached.
type outage struct {
	// Unrelated: these pods already failed while this host's old pod worked, so they do not explain a new pod that never becomes available.
	Unrelated bool `json:",omitempty"`
	// Shared: they have failed together with the new pod, until Ended. A failure then halts the update, but starts no rollback.
	Shared bool      `json:",omitempty"`
	Ended  time.Time `json:",omitzero"`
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
	if _, works := a.soleAvailablePod(); works && !o.Shared || a.awaitsStatuses() {
		return
	}
	switch {
	case a.oldPods() == oldPodsFail:
		*o = outage{Unrelated: o.Unrelated, Shared: !o.Unrelated}
	case o.Shared && (o.Ended.IsZero() || o.Ended.After(a.now)):
		o.Ended = a.now
		a.wakeAt(a.now.Add(outageRecovery))
	case !o.Shared || a.hasPassed(o.Ended.Add(outageRecovery)):
		*o = outage{}
	}
	if o.Shared && !m.Watch.wasAvailable() {
		m.Watch.Record = m.Watch.Record.Forgive()
	}
}

// isStuckInOutage reports whether the attempt has missed its limit while old pods fail too.
func (a *attempt) isStuckInOutage() bool { return a.m.Stuck && a.m.Outage.Shared }

// afterTurn returns what still applies when the new pod has been available.
func (o outage) afterTurn() outage { return outage{Shared: o.Shared, Ended: o.Ended} }
