package job

import (
	"maps"
	"time"

	"github.com/picketd/picket/internal/protocol/instant"
)

const (
	// maxLost limits Timers.Lost. The hosts that have been unreachable for longest keep their places.
	maxLost = 32
	// timersSaveInterval is the minimum time between two writes of a record in which only the timers have changed.
	timersSaveInterval = 10 * time.Second
	// stalledAfter is how long Timers.Idle runs before users see which live hosts the Job waits for.
	stalledAfter = 30 * time.Second
)

// Timers measure the progress deadline by this host's clock. They are saved, so that restarts do not postpone it.
type Timers struct {
	// Lost has the hosts that count and are unreachable, and since when.
	Lost map[string]time.Time `json:"lost,omitempty"`
	// Overdue is the first host of Lost to miss the deadline of a Job that reboots. It stays when that host returns.
	Overdue string `json:"overdue,omitempty"`
	// Idle is since when no host has been in its turn although the Job is not paused, or zero. Only doors have it.
	Idle time.Time `json:"idle,omitzero"`
	// Progress grows with each result, stage and version. Idle restarts then.
	Progress uint64 `json:"progress,omitempty"`
	// Saved is when the timers were last saved. Unsaved is set if they have changed since.
	Saved   time.Time `json:"saved,omitzero"`
	Unsaved bool      `json:"-"`
}

// runTimers starts and stops the timers.
func (p *planner) runTimers() {
	if p.View.Finish != nil {
		return
	}
	p.awaitInformed()
	// A host that has yet to reboot runs the timers of unreachable hosts even without a sync: all doors may be down.
	if p.isInformed() || p.mayGoDown() {
		p.runLostTimers()
	}
	if p.isInformed() {
		p.runIdleTimer()
	}
}

// runLostTimers updates Timers.Lost and Timers.Overdue.
func (p *planner) runLostTimers() {
	t := &p.Record.Timers
	p.noteOverdue() // the deadline may have passed while the agent was stopped
	lost := p.lostHosts(t.Lost)
	t.Unsaved = t.Unsaved || !maps.EqualFunc(lost, t.Lost, time.Time.Equal)
	t.Lost = lost
	p.noteOverdue()
}

// runIdleTimer updates Timers.Idle and Decision.Stalled.
func (p *planner) runIdleTimer() {
	t := &p.Record.Timers
	progress := p.Common.Generation + uint64(p.Common.Stage.Number)
	busy := false
	for i := range p.hosts {
		h := &p.hosts[i]
		busy = busy || h.isWorking()
		if h.state.isFinal() {
			progress++
		}
	}

	idle := t.Idle
	timerRuns := p.isDoor && !busy && !p.isPaused()
	clockWasSetBack := idle.After(p.now)
	timerRestarts := idle.IsZero() || progress > t.Progress || clockWasSetBack
	switch {
	case !timerRuns:
		idle = time.Time{}
	case timerRestarts:
		idle = p.now
	}
	t.Unsaved = t.Unsaved || !idle.Equal(t.Idle)
	t.Idle = idle
	t.Progress = max(progress, t.Progress)

	if idle.IsZero() {
		p.Decision.Stalled = false
		return
	}
	stalledAt := idle.Add(stalledAfter)
	p.wakeAt(stalledAt)
	p.Decision.Stalled = p.hasPassed(stalledAt)
}

// mayGoDown reports whether this host counts for a Job that reboots, and has its reboot still ahead.
func (p *planner) mayGoDown() bool {
	state := stateOf(p.own.Job)
	isBeforeReboot := state == Waiting || state == Running
	return p.Reboots() && isBeforeReboot && !p.common.Excluded(p.self)
}

// noteOverdue saves that a host has missed the deadline, because there may be no door that can write the finish.
func (p *planner) noteOverdue() {
	t := &p.Record.Timers
	if t.Overdue != "" || !p.mayGoDown() {
		return
	}
	p.awaitOverdueHosts()
	nodes := p.overdueHosts()
	if len(nodes) > 0 {
		t.Overdue = nodes[0]
		p.Save = true
	}
}

// overdueHosts returns the hosts whose timers have expired.
func (p *planner) overdueHosts() []string {
	return p.names(func(h *host) bool {
		since, listed := p.Record.Timers.Lost[h.name]
		if !listed || !p.hasPassed(since.Add(p.Deadline)) {
			return false
		}
		// While the Job is paused, only a host in its turn has a deadline.
		return h.state.isInTurn() || !p.isPaused()
	})
}

// knownOverdue returns the hosts whose timers have expired, or else a host that has missed the deadline earlier.
func (p *planner) knownOverdue() []string {
	nodes := p.overdueHosts()
	if len(nodes) == 0 {
		return p.rememberedOverdue()
	}
	return nodes
}

// rememberedOverdue returns a host that this host's record or another host's status lists as overdue; nil if none does.
func (p *planner) rememberedOverdue() []string {
	if p.Record.Timers.Overdue != "" {
		return []string{p.Record.Timers.Overdue}
	}
	witnesses := p.names(func(h *host) bool { return h.cause() == causeHostLost })
	if len(witnesses) > 0 {
		return []string{p.statusOf(witnesses[0]).Status.Detail}
	}
	return nil
}

// lostHosts returns the next value of Timers.Lost.
func (p *planner) lostHosts(before map[string]time.Time) (lost map[string]time.Time) {
	room := maxLost - len(before)
	for i := range p.hosts {
		// A host that is not in its turn gets the whole deadline again in each maintenance window.
		h := &p.hosts[i]
		since, listed := before[h.name]
		needsTimer := p.isLost(h) && !p.isOffDuty(h)
		fits := listed || room != 0
		if !needsTimer || !fits {
			continue
		}

		if !listed {
			room--
			since = p.now
		}
		rebootedEarlier := h.state == Rebooting && !h.since.IsZero() && h.since.Before(since)
		if rebootedEarlier {
			since = h.since // this host may have been down itself when that reboot began
		}
		if since.After(p.now) { // the clock was set back
			since = p.now
		}

		if lost == nil {
			lost = map[string]time.Time{}
		}
		lost[h.name] = since
	}
	return lost
}

// isLost reports whether the Job fails unless an unreachable host returns.
func (f *fleet) isLost(h *host) bool {
	if f.Reboots() {
		return h.failed && h.state != NotPlaced && !h.isAway()
	}
	return h.failed && !h.isSettled() && !f.Continue // with Continue, the other hosts take their turns first
}

// saveTimers saves the record if the timers have changed, but not in the first seconds, in which most Jobs finish.
func (p *planner) saveTimers() {
	t := &p.Record.Timers
	if !t.Unsaved {
		return
	}

	due := instant.Max(t.Saved, p.Job.CreationTimestamp.Time).Add(timersSaveInterval)
	clockWasSetBack := t.Saved.After(p.now)
	switch {
	case p.Save, clockWasSetBack:
		// The interval does not apply, so the timers are saved now.
	case p.View.Finish != nil: // the timers are not worth a write of their own
		return
	case !p.hasPassed(due):
		p.wakeAt(due)
		return
	}
	t.Saved = p.now
	t.Unsaved = false
	p.Save = true
}
