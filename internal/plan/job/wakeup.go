package job

import "time"

// A question, such as hasPassed or mayStart, has no effect. So a rule that waits for a time requests the plan for that
// time in a statement of its own: with wakeAt, or with a function whose name begins with the verb "await". This file
// has the functions that several rules share. TestJobQuestionsSetNoTimer checks that no question sets a timer.

// hasPassed reports whether t has come.
func (p *planner) hasPassed(t time.Time) bool { return !p.now.Before(t) }

// wakeAt requests another call of Plan by t. A time that has passed has no effect.
func (p *planner) wakeAt(t time.Time) {
	if p.hasPassed(t) {
		return
	}
	if p.WakeUp.IsZero() || t.Before(p.WakeUp) {
		p.WakeUp = t
	}
}

// awaitInformed requests a plan for when an isolated door counts as informed.
func (p *planner) awaitInformed() {
	if p.host.Synced.IsZero() && p.isIsolated() {
		p.wakeAt(p.isolatedInformedAt())
	}
}

// awaitHalt requests a plan for when mayContinue becomes false by time alone.
func (p *planner) awaitHalt() {
	if !p.isEnding() && p.impediment() == causeNone {
		p.awaitFailure()
	}
}

// awaitFailure requests a plan for when a deadline changes the result of failure, which returns only the first reason.
func (p *planner) awaitFailure() {
	reason, _ := p.hostFailure(!p.Continue)
	if reason != "" || p.isPastDeadline() {
		return
	}
	p.awaitActiveDeadline()
	p.awaitOverdueHosts()
	idle := p.Record.Timers.Idle
	if !idle.IsZero() && len(p.knownOverdue()) == 0 {
		p.wakeAt(idle.Add(p.Deadline))
	}
}

// awaitActiveDeadline requests a plan for when activeDeadlineSeconds has passed.
func (p *planner) awaitActiveDeadline() {
	end, applies := p.activeDeadline()
	if applies && !p.isPastDeadline() {
		p.wakeAt(end)
	}
}

// awaitOverdueHosts requests a plan for when the next timer of an unreachable host expires.
func (p *planner) awaitOverdueHosts() {
	for i := range p.hosts {
		if since, ok := p.Record.Timers.Lost[p.hosts[i].name]; ok {
			p.wakeAt(since.Add(p.Deadline))
		}
	}
}

// awaitStepDeadline requests a plan for when the next step of the host's turn is overdue.
func (p *planner) awaitStepDeadline() { p.wakeAt(p.stepDeadline()) }
