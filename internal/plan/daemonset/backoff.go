package daemonset

import "time"

// This is the back-off of failed pods, as in Kubernetes' DaemonSet controller.
const (
	firstBackoff = time.Second
	maxBackoff   = 15 * time.Minute
	// forgetBackoff is how long a failure counts.
	forgetBackoff = 2 * maxBackoff
)

// validAt returns f, or the zero value if the generation has changed or the last failure is older than forgetBackoff.
func (f Failures) validAt(generation int64, now time.Time) Failures {
	if f.Last.After(now) { // the clock was set back
		f.Last = now
	}
	if f.Count == 0 || f.Generation != generation || now.Sub(f.Last) > forgetBackoff {
		return Failures{}
	}
	return f
}

// backoffEnd returns when the next failed pod may be deleted and replaced; zero means at once.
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
