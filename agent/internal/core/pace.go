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

// BatchPause returns the least pause between two runs of work that each status of another host causes, but that no host waits for. It keeps
// the number of runs in an update independent of the size of the fleet. A small fleet has none.
func BatchPause(hosts int) time.Duration {
	const smallFleet, perHost, longest = 10, 5 * time.Millisecond, 400 * time.Millisecond
	return min(time.Duration(max(hosts-smallFleet, 0))*perHost, longest)
}

// AtLeast returns the pace with a minimum pause.
func (p Pace) AtLeast(pause time.Duration) Pace {
	return Pace{p.at, max(p.took, pause/(paceShare-1))}
}

// NextRun returns when the work may run again: now, unless its last run was long and recent.
func (p Pace) NextRun(now time.Time) time.Time {
	if soon := p.at.Add(min((paceShare-1)*p.took, maxPause)); soon.After(now) {
		return soon
	}
	return now
}
