package job

import (
	"cmp"
	"slices"

	"github.com/picketd/picket/internal/plan/daemonset"
)

// reboot requests the reboot, if the host needs one. The record is saved first, so the request is never repeated.
func (p *planner) reboot() {
	m := p.host.Machine
	onlyIfRequired := p.Options.Reboot == RebootIfRequired
	check := Check{Command: p.Before}
	switch {
	case p.whyUnable() != "":
		p.end(Failed, causeCannotReboot, p.whyUnable())
	case onlyIfRequired && m.Required == nil:
		p.CheckRequired = true
	case onlyIfRequired && !*m.Required:
		p.skipReboot()
	case p.areTooManyDown():
		p.waitFor(causeHostsDown, daemonset.Named(p.downHosts()))
		p.giveUpIfOverdue()
	case m.System.Busy != "":
		p.waitFor(causeBusy, m.System.Busy)
		p.failIfOverdue(causeStayedBusy)
	case !p.passes(check): // last, so that its result is fresh
		p.Check = check
		p.waitFor(causeCheckingBefore, p.lastFailure(check))
		p.failIfOverdue(causeBeforeFailed)
	default:
		p.enter(Rebooting)
		p.noteDaemons()
		p.Record.BootID = m.BootID
		p.Decision.Reboot = true
		p.observeReboot()
	}
}

// failIfOverdue fails the host if the step is overdue. The result has the cause why, and the detail from waitFor.
func (p *planner) failIfOverdue(why Cause) {
	p.awaitStepDeadline()
	if p.isStepOverdue() {
		p.end(Failed, why, p.detail)
	}
}

// whyUnable returns why the host fails instead of rebooting; "" if it does not.
func (p *planner) whyUnable() string {
	m := p.host.Machine
	isRequired := m.Required != nil && *m.Required
	if p.Options.Reboot == RebootIfRequired && !isRequired {
		return m.Unable // an obstacle counts only when the reboot is certain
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

// noteUnits records the systemd units that were failing before the turn, so that they do not fail the Job.
func (p *planner) noteUnits() {
	system := p.host.Machine.System
	if p.Reboots() {
		p.Record.Units = append([]string{}, slices.Concat(system.Failed, system.Restarting)...)
	}
}

// passes reports whether a command of the user has succeeded. An empty command always passes.
func (p *planner) passes(c Check) bool {
	last := p.host.Machine.Check
	return c.Command == "" || (last.Check == c && last.Passed)
}

// lastFailure returns how a command of the user has last failed; "" if it has not exited yet.
func (p *planner) lastFailure(c Check) string {
	if p.host.Machine.Check.Check != c {
		return ""
	}
	return p.host.Machine.Check.Failure
}

// skipReboot ends the turn of a host that needs no reboot, once its daemons are available. The pod may have broken one.
func (p *planner) skipReboot() {
	awaited := p.awaitedForService()
	switch {
	case awaited == "":
		p.end(Succeeded, causeNotRequired, "")
	case p.isStepOverdue():
		p.end(Failed, causeDaemonsLost, awaited)
	default:
		p.waitFor(causeAwaitingDaemons, awaited)
		p.awaitStepDeadline()
	}
}

// areTooManyDown reports whether other hosts have used up the parallelism since this host's turn began.
func (p *planner) areTooManyDown() bool { return len(p.downHosts()) >= p.Parallelism }

// downHosts returns the other hosts that are down, or that reboot before this host. Of the hosts in their turns, the
// first by name has priority.
func (p *planner) downHosts() []string {
	return p.names(func(h *host) bool {
		counts := h.name != p.self && h.state != NotPlaced
		// Hosts that yield to an older Job also report that they are unavailable. They do not count as down, because
		// that Job waits for the end of this host's turn.
		isUnavailable := h.job.Unavailable && p.Older == ""
		isDown := h.failed || !h.reported || isUnavailable
		rebootsFirst := h.state == Rebooting || (h.state == Running && h.name < p.self)
		return counts && (isDown || rebootsFirst)
	})
}
