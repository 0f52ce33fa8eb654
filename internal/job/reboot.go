package job

import (
	"slices"
	"strings"
)

// reboot requests the reboot, if the host needs one. The record is saved first, so the request is never repeated (clause 12).
func (p *planner) reboot() {
	m := p.host.Machine
	switch conditional := p.Options.Reboot == RebootIfRequired; {
	case m.Unable != "":
		p.end(Failed, causeCannotReboot, m.Unable)
	case conditional && m.Required == nil:
		p.CheckRequired = true
	case conditional && !*m.Required:
		p.end(Succeeded, causeNotRequired, "")
	default:
		p.enter(Rebooting)
		r := &p.Record
		r.BootID, r.Daemons, p.Decision.Reboot = m.BootID, nil, true
		for name, available := range m.Daemons {
			if available {
				r.Daemons = append(r.Daemons, name)
			}
		}
		slices.Sort(r.Daemons)
		p.observeReboot()
	}
}

// observeReboot ends the turn when the host is back in service, or the progress deadline has passed (clause 13).
func (p *planner) observeReboot() {
	r, m := &p.Record, p.host.Machine
	rebooted, awaited := m.BootID != r.BootID, p.awaitedAfterReboot()
	switch {
	case rebooted && awaited == "":
		p.end(Succeeded, causeNone, "")
	case !rebooted && m.Unable != "":
		p.end(Failed, causeNoReboot, m.Unable)
	case !rebooted && p.hasPassed(r.Since.Add(p.Deadline)):
		p.end(Failed, causeNoReboot, "")
	case !rebooted:
		p.cause = causeGoingDown
	case p.hasPassed(r.Since.Add(p.Deadline)):
		p.end(Failed, causeNotRecovered, awaited)
	default:
		p.cause, p.detail = causeRecovering, awaited
	}
}

// awaitedAfterReboot returns what is not available again; "" if the host is back in service.
func (p *planner) awaitedAfterReboot() string {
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
