package core

import "time"

// paceShare is that part: one in so many.
const paceShare = 10

// maxPause limits the pause: on a host without processor time even little work takes long.
const maxPause = time.Second

// MaxRound is how long the loop plans before it handles what has happened meanwhile.
const MaxRound = 10 * time.Millisecond

// Pace limits the part of the time that work takes which grows with the fleet. It was last done at a time, and took some.
type Pace struct {
	at   time.Time
	took time.Duration
}

// PaceSince returns the pace of work that began at a time and has just ended.
func (e *Env) PaceSince(began time.Time) Pace {
	now := e.Now()
	return Pace{now, max(now.Sub(began), e.LeastWork)}
}

// NextRun returns when the work may be done again: now, unless it took long and was done a short time ago.
func (p Pace) NextRun(now time.Time) time.Time {
	if soon := p.at.Add(min((paceShare-1)*p.took, maxPause)); soon.After(now) {
		return soon
	}
	return now
}
