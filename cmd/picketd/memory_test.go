package main

import (
	goruntime "runtime"
	"testing"
	"testing/synctest"
	"time"
)

// Free memory is returned when a burst of work is over, such as the start.
func TestMemoryIsReturned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		done := make(chan struct{})
		defer close(done)
		go returnMemory(done)
		for _, c := range []struct {
			what         string
			works, freed bool
		}{
			{"the start", true, false},
			{"the end of the start", false, true},
			{"nothing", false, false},
			{"later work", true, false},
			{"its end", false, true},
		} {
			if c.works {
				work = make([]byte, burstBytes)
			}
			collected := collections()
			time.Sleep(memoryCheckInterval)
			synctest.Wait()
			if freed := collections() > collected; freed != c.freed {
				t.Errorf("after %s: free memory is returned: %t", c.what, freed)
			}
		}
	})
}

// collections is how often free memory was returned.
func collections() uint32 {
	var m goruntime.MemStats
	goruntime.ReadMemStats(&m)
	return m.NumForcedGC
}

var work []byte
