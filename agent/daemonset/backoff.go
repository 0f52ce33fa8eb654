package daemonset

import "time"

// This is the back-off of failed pods, as in Kubernetes' DaemonSet controller.
const (
	firstBackoff = time.Second
	maxBackoff   = 15 * time.Minute
	// A failure this long ago is forgotten.
	forgetBackoff = 2 * maxBackoff
)

// validAt returns f if it is still valid for this generation at now. A new generation and a long time without failures start over.
func (f Failures) validAt(generation int64, now time.Time) Failures {
	if f.Last.After(now) { // the clock was set back
		f.Last = now
	}
	if f.Count == 0 || f.Generation != generation || now.Sub(f.Last) > forgetBackoff {
		return Failures{}
	}
	return f
}

// backoffEnd returns when the next failed pod may be removed to make room for another attempt; zero: at once.
func (f Failures) backoffEnd() time.Time {
	if f.Count == 0 {
		return time.Time{}
	}
	delay := firstBackoff
	for i := 1; i < f.Count && delay < maxBackoff; i++ {
		delay *= 2
	}
	return f.Last.Add(min(delay, maxBackoff))
}

// withFailure adds one more failed pod of this generation at now.
func (f Failures) withFailure(generation int64, now time.Time) Failures {
	return Failures{Generation: generation, Count: f.Count + 1, Last: now}
}
