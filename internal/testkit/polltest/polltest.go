// Package polltest lets tests wait for real processes.
package polltest

import (
	"errors"
	"time"
)

// Poll calls check until it returns nil or the timeout has passed, and returns its last result. The pause grows with the time waited
// and with the duration of the check, because checks compete with the processes under test for the processors.
func Poll(timeout time.Duration, check func() error) error {
	const minPause, maxPause = 5 * time.Millisecond, time.Second
	began := time.Now()
	for {
		checked := time.Now()
		err := check()
		waited, took := time.Since(began), time.Since(checked)
		if err == nil || waited >= timeout {
			return err
		}
		time.Sleep(min(max(waited/6, 2*took, minPause), maxPause))
	}
}

var errNotYet = errors.New("not yet")

// Until is Poll for a condition. It reports whether the condition was met.
func Until(timeout time.Duration, ok func() bool) bool {
	return Poll(timeout, func() error {
		if ok() {
			return nil
		}
		return errNotYet
	}) == nil
}
