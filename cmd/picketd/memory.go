package main

import (
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// tuneGC starts a garbage collection when the heap has grown by half, not only when it has doubled. The agent is mostly idle,
// and the pods need the memory: a smaller resident set is worth a little CPU time. GOGC overrides it.
func tuneGC() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(50)
	}
}

// memoryCheckInterval is how often returnMemory checks whether a burst of work has ended.
const memoryCheckInterval = 10 * time.Second

// burstBytes is the allocation in bytes between two checks from which the agent counts as busy.
const burstBytes = 2 << 20

// returnMemory returns free memory to the host, because Go keeps it for a long time. That costs a garbage collection, so it is done only
// after a burst of work, such as the start. It returns when done is closed.
func returnMemory(done <-chan struct{}) {
	tick := time.NewTicker(memoryCheckInterval)
	defer tick.Stop()
	allocated := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	for last, worked := uint64(0), false; ; {
		select {
		case <-done:
			return
		case <-tick.C:
		}
		metrics.Read(allocated)
		now := allocated[0].Value.Uint64()
		works := now-last >= burstBytes
		if worked && !works {
			debug.FreeOSMemory()
		}
		last, worked = now, works
	}
}
