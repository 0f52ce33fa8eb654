package job

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
)

// observeReboot ends the turn when the host is back in service, or the progress deadline has passed.
func (p *planner) observeReboot() {
	r, m := &p.Record, p.host.Machine
	deadline := r.Since.Add(p.Deadline)
	switch {
	case m.BootID != r.BootID:
		p.observeRecovery()
	case m.Unable != "":
		p.end(Failed, causeNoReboot, m.Unable)
	case !p.hasPassed(deadline):
		p.wakeAt(deadline)
		p.explainPendingReboot()
	case m.System.Busy != "":
		p.end(Failed, causeNoReboot, "waiting for "+m.System.Busy)
	default:
		p.end(Failed, causeNoReboot, "")
	}
}

// explainPendingReboot sets what a host waits for that has requested its reboot.
func (p *planner) explainPendingReboot() {
	system := p.host.Machine.System
	becameBusy := system.Busy != "" && !system.Unknown // after the decision to reboot
	if becameBusy && !p.host.ShuttingDown {
		p.cause, p.detail = causeBusy, system.Busy
		return
	}
	p.cause = causeGoingDown
}

// observeRecovery follows a host that has rebooted. It must become healthy within the progress deadline; the settle time comes on top.
func (p *planner) observeRecovery() {
	r, system := &p.Record, p.host.Machine.System
	deadline := r.Since.Add(p.Deadline)

	// A unit that has only just failed may recover until the deadline. The host keeps its turn meanwhile.
	broken := p.newUnits(system.Failed)
	isRecent := func(unit string) bool { return slices.Contains(system.Recent, unit) }
	if !p.hasPassed(deadline) && slices.ContainsFunc(broken, isRecent) {
		p.wakeAt(deadline)
		broken = slices.DeleteFunc(broken, isRecent)
	}
	isUp := !system.Booting && !p.host.ShuttingDown
	if isUp && len(broken) > 0 {
		p.end(Failed, causeUnitFailed, strings.Join(broken, ", "))
		return
	}

	// The deadline applies unless the host was healthy before this plan, and still is.
	awaited := cmp.Or(p.awaitedForBoot(), p.awaitedForService(), p.awaitedForCalm())
	wasHealthy := !r.Healthy.IsZero()
	if awaited != "" || !wasHealthy {
		if p.hasPassed(deadline) {
			p.end(Failed, causeNotRecovered, cmp.Or(awaited, "picketd"))
			return
		}
		p.wakeAt(deadline)
	}
	if awaited != "" {
		p.cause, p.detail = causeRecovering, awaited
		if wasHealthy {
			p.wakeAt(p.now.Add(time.Second)) // a daemon that has restarted may be available again, so no change would follow
		}
		p.setHealthy(time.Time{})
		return
	}
	p.setHealthy(cmp.Or(r.Healthy, p.now))
	p.settle(deadline.Add(p.Settle))
}

// settle ends the turn of a host that has been healthy for the settle time, when the user's check succeeds.
func (p *planner) settle(deadline time.Time) {
	switch end := p.Record.Healthy.Add(p.Settle); {
	case !p.hasPassed(end):
		p.cause, p.detail = causeSettling, end.UTC().Format(time.RFC3339)
		p.wakeAt(end)
	case p.passes(Check{Command: p.After, After: true}):
		p.end(Succeeded, causeNone, "")
	case p.hasPassed(deadline):
		p.end(Failed, causeAfterFailed, p.detail)
	default:
		p.cause = causeCheckingAfter
		p.wakeAt(deadline)
	}
}

// setHealthy starts the settle time, or cancels it for the zero time.
func (p *planner) setHealthy(since time.Time) {
	if r := &p.Record; !r.Healthy.Equal(since) {
		r.Healthy, r.Restarts, p.Save = since, maps.Clone(p.host.Machine.Restarts), true
	}
}

// awaitedForBoot returns what is awaited until systemd has finished the boot; "" afterwards.
func (p *planner) awaitedForBoot() string {
	if s := p.host.Machine.System; s.Unknown || s.Booting {
		return "its boot to finish"
	}
	return ""
}

// awaitedForService returns what is not available again; "" if the host is back in service.
func (p *planner) awaitedForService() string {
	m := p.host.Machine
	if !m.Ready || p.host.ShuttingDown {
		return "its Node to be Ready"
	}
	var awaited []string
	for _, name := range p.Record.Daemons {
		if available, placed := m.Daemons[name]; placed && !available {
			awaited = append(awaited, name)
		}
	}
	return strings.Join(awaited, ", ")
}

// awaitedForCalm returns the units that may still recover, and the daemons that have restarted during the settle time.
func (p *planner) awaitedForCalm() string {
	r, m := &p.Record, p.host.Machine
	awaited := p.newUnits(slices.Concat(m.System.Restarting, m.System.Recent))
	for _, name := range r.Daemons {
		if !r.Healthy.IsZero() && m.Restarts[name] > r.Restarts[name] {
			awaited = append(awaited, name)
		}
	}
	return strings.Join(awaited, ", ")
}

// newUnits returns those of the units that had not failed before the turn.
func (p *planner) newUnits(units []string) []string {
	if p.Record.Units == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(units), func(unit string) bool { return slices.Contains(p.Record.Units, unit) })
}

// observeRelapse records that a host has broken soon after its turn, which fails the Job.
func (p *planner) observeRelapse() {
	r, m := &p.Record, p.host.Machine
	if r.Cause == causeRelapsed || p.isEnding() {
		return
	}
	// The Job is to blame only if it has changed the host recently.
	untouched := r.Cause == causeNotRequired && !p.HasPod
	isRecent := !p.hasPassed(r.Since.Add(p.Deadline)) || p.isSoaking()
	if untouched || !isRecent {
		return
	}
	broken := slices.DeleteFunc(p.newUnits(m.System.Failed), func(unit string) bool { // other hosts go down meanwhile
		return slices.Contains(m.System.Recent, unit) && slices.Contains(m.System.Transient, unit)
	})
	for _, name := range m.Unstable {
		if slices.Contains(r.Daemons, name) {
			broken = append(broken, name)
		}
	}
	if detail := strings.Join(broken, ", "); detail != "" {
		r.Cause, r.Detail, p.Save = causeRelapsed, detail[:min(len(detail), maxDetail)], true
	}
}
