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

// followOutage maintains Memory.Outage. The old pods may recover before the new pod has failed, so the host remembers that they failed.
func (p *planner) followOutage() {
	m, o := &p.Memory, &p.Memory.Outage
	if m.Since.IsZero() && !p.watchesCurrent() || p.view.Common.Level < watchLevel {
		*o = outage{}
		return
	}
	if _, works := p.soleAvailablePod(); works && !o.Shared || p.awaitsStatuses() {
		return
	}
	switch failing, _ := p.oldPodsFail(); {
	case failing:
		*o = outage{Unrelated: o.Unrelated, Shared: !o.Unrelated}
	case o.Shared && (o.Ended.IsZero() || o.Ended.After(p.now)):
		o.Ended = p.now
		p.wakeAt(p.now.Add(outageRecovery))
	case !o.Shared || p.hasPassed(o.Ended.Add(outageRecovery)):
		*o = outage{}
	}
	if o.Shared && m.Watch.Until.IsZero() {
		m.Watch.Record = m.Watch.Record.Forgive()
	}
}

// isStuckInOutage reports whether the attempt has missed its limit while old pods fail too.
func (p *planner) isStuckInOutage() bool { return p.Memory.Stuck && p.Memory.Outage.Shared }

// afterTurn returns what still applies when the new pod has been available.
func (o outage) afterTurn() outage { return outage{Shared: o.Shared, Ended: o.Ended} }
