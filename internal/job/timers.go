package job

import (
	"maps"
	"time"
)

const (
	// maxLost limits Timers.Lost. The hosts that have been unreachable for longest keep their places.
	maxLost = 32
	// timersSaveInterval is the minimum time between two writes of a record in which only the timers have changed.
	timersSaveInterval = 10 * time.Second
)

// Timers measure the progress deadline by this host's clock. They are saved, so that restarts do not postpone it (clause 10).
type Timers struct {
	// Lost has the hosts that count and are unreachable, and since when.
	Lost map[string]time.Time `json:"lost,omitempty"`
	// Idle is since when no host has been in its turn although the Job is not paused; zero if that is not so. Only doors have it.
	Idle time.Time `json:"idle,omitzero"`
	// Progress grows with each result, stage and version. Idle restarts then.
	Progress uint64 `json:"progress,omitempty"`
	// Saved is when the timers were last saved. Unsaved is set if they have changed since.
	Saved   time.Time `json:"saved,omitzero"`
	Unsaved bool      `json:"-"`
}

// runTimers starts and stops the timers.
func (p *planner) runTimers() {
	if p.View.Finish != nil || !p.isInformed() {
		return
	}
	t := &p.Record.Timers
	progress, busy := p.Common.Generation+uint64(p.Common.Stage.Number), false
	for i := range p.hosts {
		h := &p.hosts[i]
		busy = busy || h.isWorking()
		if h.state.isFinal() {
			progress++
		}
	}
	idle := t.Idle
	switch {
	case !p.isDoor || busy || p.isPaused():
		idle = time.Time{}
	case idle.IsZero() || progress > t.Progress || idle.After(p.now):
		idle = p.now
	}
	lost := p.lostHosts(t.Lost)
	t.Unsaved = t.Unsaved || !idle.Equal(t.Idle) || !maps.EqualFunc(lost, t.Lost, time.Time.Equal)
	t.Idle, t.Lost, t.Progress = idle, lost, max(progress, t.Progress)
}

// lostHosts returns the next value of Timers.Lost.
func (p *planner) lostHosts(before map[string]time.Time) (lost map[string]time.Time) {
	room := maxLost - len(before)
	for i := range p.hosts {
		h := &p.hosts[i]
		since, listed := before[h.name]
		if !p.isLost(h) || !listed && room == 0 {
			continue
		}
		if !listed {
			room--
			since = p.now
		}
		if h.state == Rebooting && !h.since.IsZero() && h.since.Before(since) {
			since = h.since // this host may have been down meanwhile
		}
		if lost == nil {
			lost = map[string]time.Time{}
		}
		if lost[h.name] = since; since.After(p.now) { // the clock was set back
			lost[h.name] = p.now
		}
	}
	return lost
}

// isLost reports whether the Job fails unless an unreachable host returns. With Continue, the other hosts take their turns first.
func (f *fleet) isLost(h *host) bool {
	if f.Reboots() {
		return h.failed && h.state != NotPlaced && !h.isAway()
	}
	return h.failed && !h.isSettled() && !f.Continue
}

// saveTimers saves the record if the timers have changed, but not in the first seconds of a Job: most Jobs are over by then.
func (p *planner) saveTimers() {
	t := &p.Record.Timers
	due := later(t.Saved, p.Job.CreationTimestamp.Time).Add(timersSaveInterval)
	if t.Unsaved && (p.Save || t.Saved.After(p.now) || p.View.Finish == nil && p.hasPassed(due)) {
		t.Saved, t.Unsaved, p.Save = p.now, false, true
	}
}
