package main

import (
	goruntime "runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/internal/testkit/simtest"
)

// Free memory is returned when a burst of work is over, such as the start.
func TestMemoryIsReturned(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		done := make(chan struct{})
		defer close(done)
		go returnMemory(done, func() int { return 3 })
		var m goruntime.MemStats
		goruntime.ReadMemStats(&m)
		work = make([]byte, burstBytes+m.HeapAlloc)
		before := collections()
		time.Sleep(memoryCheckInterval)
		synctest.Wait()
		if collections() != before {
			t.Error("memory is returned during a burst")
		}
		time.Sleep(memoryCheckInterval)
		synctest.Wait()
		if collections() == before {
			t.Error("no memory is returned after a burst")
		}
	})
}

func TestWhenMemoryIsReturned(t *testing.T) {
	const mb = 1 << 20
	var garbage garbageMeter
	var total uint64
	for _, c := range []struct {
		what            string
		allocated, live uint64
		due             bool
	}{
		{"the start", 20 * mb, 6 * mb, false},
		{"the end of the start", 0, 6 * mb, true},
		{"nothing", 0, 6 * mb, false},
		{"a little idle garbage", mb, 6 * mb, false},
		{"more idle garbage", mb, 6 * mb, true},
		{"a small burst in a large fleet", 3 * mb, 60 * mb, false},
		{"its end", mb, 60 * mb, false},
		{"a large burst", 30 * mb, 60 * mb, false},
		{"its end", mb, 60 * mb, true},
	} {
		total += c.allocated
		if due := garbage.due(total, c.live); due != c.due {
			t.Errorf("after %s: memory is returned: %t", c.what, due)
		}
	}
}

// collections is how often free memory was returned.
func collections() uint32 {
	var m goruntime.MemStats
	goruntime.ReadMemStats(&m)
	return m.NumForcedGC
}

var work []byte

func TestHeadroomOnlyInLargeFleets(t *testing.T) {
	for _, c := range []struct{ hosts, liveMB, want int }{{3, 6, 50}, {100, 0, 200}, {100, 8, 150}, {500, 12, 100}, {5000, 56, 50}} {
		if got := gcPercent(c.hosts, uint64(c.liveMB)<<20); got != c.want {
			t.Errorf("%d hosts with a live heap of %d MB: got %d, want %d", c.hosts, c.liveMB, got, c.want)
		}
	}
}

func TestHeadroomOfTheStartEndsInASmallFleet(t *testing.T) {
	t.Setenv("GOGC", "")
	defer debug.SetGCPercent(debug.SetGCPercent(startGCPercent))
	simtest.Run(t, func(t *testing.T) {
		done := make(chan struct{})
		defer close(done)
		go returnMemory(done, func() int { return 3 })
		time.Sleep(memoryCheckInterval + 3*startCheckInterval)
		synctest.Wait()
		if got := debug.SetGCPercent(100); got != 50 {
			t.Errorf("after the start, the heap may grow by %d %%, want 50 %%", got)
		}
	})
}
