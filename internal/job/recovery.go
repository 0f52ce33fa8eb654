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
	switch {
	case m.BootID != r.BootID:
		p.observeRecovery()
	case m.Unable != "":
		p.end(Failed, causeNoReboot, m.Unable)
	case p.hasPassed(r.Since.Add(p.Deadline)) && m.System.Busy != "":
		p.end(Failed, causeNoReboot, "waiting for "+m.System.Busy)
	case p.hasPassed(r.Since.Add(p.Deadline)):
		p.end(Failed, causeNoReboot, "")
	case m.System.Busy != "" && !m.System.Unknown && !p.host.ShuttingDown: // it began after the decision
		p.cause, p.detail = causeBusy, m.System.Busy
	default:
		p.cause = causeGoingDown
	}
}

// observeRecovery follows a host that has rebooted. It must become healthy within the progress deadline; the settle time comes on top.
func (p *planner) observeRecovery() {
	r, system := &p.Record, p.host.Machine.System
	deadline, awaited := r.Since.Add(p.Deadline), cmp.Or(p.awaitedForBoot(), p.awaitedForService(), p.awaitedForCalm())
	broken := slices.DeleteFunc(p.newUnits(system.Failed), func(unit string) bool {
		return slices.Contains(system.Recent, unit) && !p.hasPassed(deadline) // the host keeps its turn meanwhile
	})
	switch {
	case len(broken) > 0 && !system.Booting && !p.host.ShuttingDown:
		p.end(Failed, causeUnitFailed, strings.Join(broken, ", "))
	case (awaited != "" || r.Healthy.IsZero()) && p.hasPassed(deadline):
		p.end(Failed, causeNotRecovered, cmp.Or(awaited, "picketd"))
	case awaited != "":
		p.cause, p.detail = causeRecovering, awaited
		if !r.Healthy.IsZero() {
			p.wakeAt(p.now.Add(time.Second)) // a daemon that has restarted may be available again, so no change would follow
		}
		p.setHealthy(time.Time{})
	default:
		p.setHealthy(cmp.Or(r.Healthy, p.now))
		p.settle(deadline.Add(p.Settle))
	}
}

// settle ends the turn of a host that has been healthy for the settle time, when the user's check succeeds.
func (p *planner) settle(deadline time.Time) {
	switch end := p.Record.Healthy.Add(p.Settle); {
	case !p.hasPassed(end):
		p.cause, p.detail = causeSettling, end.UTC().Format(time.RFC3339)
	case p.passes(Check{Command: p.After, After: true}):
		p.end(Succeeded, causeNone, "")
	case p.hasPassed(deadline):
		p.end(Failed, causeAfterFailed, p.detail)
	default:
		p.cause = causeCheckingAfter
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
	untouched := r.Cause == causeNotRequired && !p.HasPod
	isRecent := p.now.Before(r.Since.Add(p.Deadline)) || p.isSoaking()
	if untouched || !isRecent || r.Cause == causeRelapsed || p.View.Finish != nil || p.host.ShuttingDown {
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
