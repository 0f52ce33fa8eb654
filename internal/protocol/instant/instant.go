// Package instant has min and max for times.
package instant

import "time"

// Min returns the earlier of two times, and a if they are equal.
func Min(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// Max returns the later of two times, and a if they are equal.
func Max(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// Sooner moves the time at which something is due forward to at. A zero due means that nothing is due yet.
func Sooner(due, at time.Time) time.Time {
	if due.IsZero() {
		return at
	}
	return Min(due, at)
}
