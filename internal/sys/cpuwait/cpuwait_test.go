package cpuwait

import (
	"context"
	"math"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestTotalWait(t *testing.T) {
	threads := fstest.MapFS{
		"1/schedstat": {Data: []byte("900 2000000000 7\n")},
		"2/schedstat": {Data: []byte("900 1000000000 7\n")},
		"3/stat":      {}, // a kernel without the statistics
	}
	if got := totalWait(threads); got != 3*time.Second {
		t.Errorf("the threads have waited for %v, want 3s", got)
	}
}

func TestStarvationFades(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		var waited atomic.Int64
		var starved atomic.Bool
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go watch(ctx, func() time.Duration { return time.Duration(waited.Load()) }, starved.Store)
		time.Sleep(time.Minute)
		for _, step := range []struct {
			name          string
			waited, lasts time.Duration
			want          float64
		}{
			{"a busy host", maxPeriod / 4, maxPeriod, 0},
			{"starvation", 9 * maxPeriod, maxPeriod, 2},
			{"less starvation", maxPeriod, maxPeriod, 1.6},
			{"a relief", 0, maxPeriod, 1.28},
			{"a quiet time", 0, time.Minute, 0},
			{"the exit of a thread", -maxPeriod, maxPeriod, 0},
		} {
			waited.Add(int64(step.waited))
			time.Sleep(step.lasts)
			if got := Starvation(); math.Abs(got-step.want) > 0.001 || starved.Load() != (step.want > 0) {
				t.Errorf("after %s: %v threads wait, and starved is %t; want %v threads", step.name, got, starved.Load(), step.want)
			}
		}
	})
}
