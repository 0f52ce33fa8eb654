package unsent

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitForAServer(t *testing.T) {
	const written = 1000
	for name, c := range map[string]struct {
		accepted      func(seconds int) int
		wantRemaining int
		wantWait      time.Duration
	}{
		"has everything":            {func(int) int { return written }, 0, 0},
		"is slow, but reads":        {func(seconds int) int { return 20 * seconds }, 0, 50 * time.Second},
		"never reads":               {func(int) int { return 0 }, written, 30 * time.Second},
		"stops reading":             {func(seconds int) int { return min(seconds, 10) }, written - 10, 40 * time.Second},
		"would take a quarter hour": {func(seconds int) int { return seconds }, written - 90, 90 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				remaining, err := awaitZero(t.Context(), func() (int, error) {
					return written - c.accepted(int(time.Since(began).Seconds())), nil
				})
				if wait := time.Since(began); err != nil || remaining != c.wantRemaining || wait != c.wantWait {
					t.Errorf("%d bytes remain after %v, want %d after %v: %v", remaining, wait, c.wantRemaining, c.wantWait, err)
				}
			})
		})
	}
}
