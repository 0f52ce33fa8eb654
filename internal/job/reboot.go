package job

import (
	"cmp"
	"slices"

	"github.com/picketd/picket/agent/daemonset"
)

// reboot requests the reboot, if the host needs one. The record is saved first, so the request is never repeated.
func (p *planner) reboot() {
	m := p.host.Machine
	switch conditional := p.Options.Reboot == RebootIfRequired; {
	case p.whyUnable() != "":
		p.end(Failed, causeCannotReboot, p.whyUnable())
	case conditional && m.Required == nil:
		p.CheckRequired = true
	case conditional && !*m.Required:
		p.skipReboot()
	case p.areTooManyDown():
		p.giveUpIfOverdue()
	case m.System.Busy != "":
		p.cause, p.detail = causeBusy, m.System.Busy
		p.failIfOverdue(causeStayedBusy)
	case !p.passes(Check{Command: p.Before}): // last, so that its result is fresh
		p.cause = causeCheckingBefore
		p.failIfOverdue(causeBeforeFailed)
	default:
		p.enter(Rebooting)
		p.noteDaemons()
		p.Record.BootID, p.Decision.Reboot = m.BootID, true
		p.observeReboot()
	}
}

// failIfOverdue lets a host wait for what detail describes until the step is overdue. why is the cause of the failure then.
func (p *planner) failIfOverdue(why Cause) {
	p.awaitStepDeadline()
	if p.isStepOverdue() {
		p.end(Failed, why, p.detail)
	}
}

// whyUnable returns why the host fails instead of rebooting; "" if it does not. An obstacle counts only when the reboot is certain.
func (p *planner) whyUnable() string {
	m := p.host.Machine
	if p.Options.Reboot == RebootIfRequired && (m.Required == nil || !*m.Required) {
		return m.Unable
	}
	return cmp.Or(m.Unable, m.Obstacle)
}

// noteDaemons adds the available DaemonSets to those that the end of the turn waits for.
func (p *planner) noteDaemons() {
	names := slices.Clone(p.Record.Daemons)
	for name, available := range p.host.Machine.Daemons {
		if available {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	p.Record.Daemons = slices.Compact(names)
}

// noteUnits records the systemd units for which the turn is not to blame.
func (p *planner) noteUnits() {
	if s := p.host.Machine.System; p.Reboots() {
		p.Record.Units = append([]string{}, slices.Concat(s.Failed, s.Restarting)...)
	}
}

// passes reports whether a command of the user has succeeded. Otherwise it asks for the command, and sets detail to its last failure.
func (p *planner) passes(c Check) bool {
	last := p.host.Machine.Check
	if c.Command == "" || (last.Check == c && last.Passed) {
		return true
	}
	p.Check, p.detail = c, ""
	if last.Check == c {
		p.detail = last.Failure
	}
	return false
}

// skipReboot ends the turn of a host that requires no reboot, when the daemons that its pod may have disturbed are available.
func (p *planner) skipReboot() {
	switch awaited := p.awaitedForService(); {
	case awaited == "":
		p.end(Succeeded, causeNotRequired, "")
	case p.isStepOverdue():
		p.end(Failed, causeDaemonsLost, awaited)
	default:
		p.cause, p.detail = causeAwaitingDaemons, awaited
		p.awaitStepDeadline()
	}
}

// areTooManyDown reports whether other hosts have used up the parallelism since this host's turn began. Of the hosts in their
// turns, the first by name has priority. Hosts that yield to an older Job are not down, and that Job waits for the end of this turn.
func (p *planner) areTooManyDown() bool {
	down := p.names(func(h *host) bool {
		unavailable := h.failed || !h.reported || (h.job.Unavailable && p.Older == "")
		return h.name != p.self && h.state != NotPlaced && (unavailable || h.state == Rebooting || (h.state == Running && h.name < p.self))
	})
	if len(down) < p.Parallelism {
		return false
	}
	p.cause, p.detail = causeHostsDown, daemonset.Named(down)
	return true
}
