package wavecheck

import "time"

// tally is what the failed rounds of one pod amount to.
type tally struct {
	runs        int       // of failed rounds; each is one disruption
	own         int       // the host's other disruptions
	steadySince time.Time // when a run began that fails the pod by itself; zero if there is none
	lastFailure time.Time // the last failed round, whatever its cause
}

// tally counts a pod's runs of failed rounds. A run that the old pods share delays the wave, but is not held against the pod.
func (w Wave) tally(now time.Time, p Pod, failures []time.Time, old oldPods) tally {
	t := tally{own: p.Disruptions}
	read, counts := p.Began.Add(w.half()), p.Available.Add(w.half()) // the first round of the attempt, and of the present soak time
	cleanSince := read
	// A pod that has passed starts from zero, so that rare failures do not add up while its wave waits for something else. The margin
	// ensures that a door has seen the pass.
	cleanUntil := func(end time.Time) {
		if end.Sub(cleanSince) < w.half()+2*Interval {
			return
		}
		t.steadySince = time.Time{}
		if !w.Hold {
			t.runs = 0
		}
		if !w.Hold && end.Sub(counts) >= w.half() {
			t.own = 0
		}
	}
	for _, run := range splitRuns(failures, w.Step()) {
		first, last := run[0], run[len(run)-1]
		cleanUntil(first)
		cleanSince, t.lastFailure = last, last
		fromStart, untilReady := !first.After(read.Add(w.Step())), !last.Before(p.Ready.Add(-Interval))
		if last.Before(counts) && (fromStart || untilReady) {
			continue // the pod's start, or its last disruption, may be the cause
		}
		shared, steadySince := examineRun(run, counts, old)
		if !shared {
			t.runs++
		}
		if t.steadySince.IsZero() {
			t.steadySince = steadySince
		}
	}
	cleanUntil(now)
	return t
}

// splitRuns groups failed rounds that follow each other.
func splitRuns(failures []time.Time, step time.Duration) (runs [][]time.Time) {
	begin := 0
	for i, at := range failures {
		if i == len(failures)-1 || failures[i+1].Sub(at) > step {
			runs, begin = append(runs, failures[begin:i+1]), i+1
		}
	}
	return runs
}

// examineRun reports whether an outage has a share in a run, and since when the pod has failed steadily by itself in rounds that count.
func examineRun(run []time.Time, counts time.Time, old oldPods) (shared bool, steadySince time.Time) {
	var since time.Time
	for _, at := range run {
		switch {
		case len(old.outageAt(at)) > 0:
			shared, since = true, time.Time{}
		case at.Before(counts):
		case since.IsZero():
			since = at
		case at.Sub(since) >= steadyFailure:
			steadySince = since
		}
	}
	return shared, steadySince
}
