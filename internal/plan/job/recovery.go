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
	m := p.host.Machine
	deadline := p.Record.Since.Add(p.Deadline)
	switch {
	case m.BootID != p.Record.BootID:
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
		p.waitFor(causeBusy, system.Busy)
		return
	}
	p.cause = causeGoingDown
}

// observeRecovery follows a host that has rebooted. The host must become healthy within the progress deadline, and then
// stay healthy for the settle time.
func (p *planner) observeRecovery() {
	r := &p.Record
	system := p.host.Machine.System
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
		p.waitFor(causeRecovering, awaited)
		if wasHealthy {
			// A daemon that has restarted may already be available again. No event would then cause the next plan.
			p.wakeAt(p.now.Add(time.Second))
		}
		p.setHealthy(time.Time{})
		return
	}
	p.setHealthy(cmp.Or(r.Healthy, p.now))
	p.settle(deadline.Add(p.Settle))
}

// settle ends the turn of a host that has been healthy for the settle time, when the user's check succeeds.
func (p *planner) settle(deadline time.Time) {
	end := p.Record.Healthy.Add(p.Settle)
	check := Check{Command: p.After, After: true}
	switch {
	case !p.hasPassed(end):
		p.waitFor(causeSettling, end.UTC().Format(time.RFC3339))
		p.wakeAt(end)
	case p.passes(check):
		p.end(Succeeded, causeNone, "")
	case p.hasPassed(deadline):
		p.Check = check
		p.end(Failed, causeAfterFailed, p.lastFailure(check))
	default:
		p.Check = check
		p.waitFor(causeCheckingAfter, p.lastFailure(check))
		p.wakeAt(deadline)
	}
}

// setHealthy starts the settle time, or cancels it for the zero time.
func (p *planner) setHealthy(since time.Time) {
	if !p.Record.Healthy.Equal(since) {
		p.Record.Healthy = since
		p.Record.Restarts = maps.Clone(p.host.Machine.Restarts)
		p.Save = true
	}
}

// awaitedForBoot returns what is awaited until systemd has finished the boot; "" afterwards.
func (p *planner) awaitedForBoot() string {
	if p.host.Machine.System.Unknown || p.host.Machine.System.Booting {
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
		available, placed := m.Daemons[name]
		if placed && !available {
			awaited = append(awaited, name)
		}
	}
	return strings.Join(awaited, ", ")
}

// awaitedForCalm returns the units that may still recover, and the daemons that have restarted during the settle time.
func (p *planner) awaitedForCalm() string {
	m := p.host.Machine
	awaited := p.newUnits(slices.Concat(m.System.Restarting, m.System.Recent))
	for _, name := range p.Record.Daemons {
		if !p.Record.Healthy.IsZero() && m.Restarts[name] > p.Record.Restarts[name] {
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
	hadFailed := func(unit string) bool { return slices.Contains(p.Record.Units, unit) }
	return slices.DeleteFunc(slices.Clone(units), hadFailed)
}

// observeRelapse records that a host has broken soon after its turn, which fails the Job.
func (p *planner) observeRelapse() {
	r := &p.Record
	m := p.host.Machine
	if r.Cause == causeRelapsed || p.isEnding() {
		return
	}

	// The Job is to blame only if it has changed the host recently.
	untouched := r.Cause == causeNotRequired && !p.HasPod
	isRecent := !p.hasPassed(r.Since.Add(p.Deadline)) || p.isSoaking()
	if untouched || !isRecent {
		return
	}

	// Other hosts reboot meanwhile, so a failed unit gets no time to recover, unless it is a transient unit.
	broken := slices.DeleteFunc(p.newUnits(m.System.Failed), func(unit string) bool {
		return slices.Contains(m.System.Recent, unit) && slices.Contains(m.System.Transient, unit)
	})
	for _, name := range m.Unstable {
		if slices.Contains(r.Daemons, name) {
			broken = append(broken, name)
		}
	}
	detail := strings.Join(broken, ", ")
	if detail != "" {
		p.saveCause(causeRelapsed, detail)
	}
}
