package core

import "time"

// paceShare limits paced work to 1/paceShare of the time.
const paceShare = 10

// maxPause limits the pause: on an overloaded host even little work takes long.
const maxPause = time.Second

// MaxRound is how long the loop plans before it handles pending events.
const MaxRound = 10 * time.Millisecond

// Pace limits the share of time spent on work that grows with the fleet. It records when the work last ended, and its duration.
type Pace struct {
	at   time.Time
	took time.Duration
}

// PaceSince returns the pace of work that has just ended.
func (e *Env) PaceSince(began time.Time) Pace {
	now := e.Now()
	return Pace{now, max(now.Sub(began), e.LeastWork)}
}

// NextRun returns when the work may run again: now, unless its last run was long and recent.
func (p Pace) NextRun(now time.Time) time.Time {
	if soon := p.at.Add(min((paceShare-1)*p.took, maxPause)); soon.After(now) {
		return soon
	}
	return now
}
