package main

import (
	"os"
	goruntime "runtime"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"time"
)

// tuneGC starts a garbage collection when the heap has grown by half, not only when it has doubled. The agent is mostly idle,
// and the pods need the memory: a smaller resident set is worth a little CPU time. GOGC overrides it.
func tuneGC() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(50)
	}
}

// tuneHeapProfile samples one allocation in 4 MiB, not in 512 KiB. Each new call stack that is sampled occupies a page of the profiler's
// table, so at the default rate the profiler soon uses more than 1 MB. The profile still shows what fills a large heap.
// GODEBUG=memprofilerate=N overrides the rate.
func tuneHeapProfile() {
	if !strings.Contains(os.Getenv("GODEBUG"), "memprofilerate=") {
		goruntime.MemProfileRate = 4 << 20
	}
}

const (
	// memoryCheckInterval is how often returnMemory checks the heap.
	memoryCheckInterval = 10 * time.Second
	// burstBytes is the allocation between two checks from which the agent counts as busy.
	burstBytes = 2 << 20
	// idleGarbageShare bounds the garbage of an idle agent to this fraction of its live heap. A collection costs time in proportion to the
	// live heap, so the cost per allocated byte is the same in a fleet of any size.
	idleGarbageShare = 4
)

// returnMemory returns free memory to the host, because Go keeps it for a long time. That costs a garbage collection, so it is never done
// while the agent is busy. It returns when done is closed.
func returnMemory(done <-chan struct{}) {
	tick := time.NewTicker(memoryCheckInterval)
	defer tick.Stop()
	samples := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	var garbage garbageMeter
	for {
		select {
		case <-done:
			return
		case <-tick.C:
		}
		metrics.Read(samples)
		if garbage.due(samples[0].Value.Uint64(), samples[1].Value.Uint64()) {
			debug.FreeOSMemory()
		}
	}
}

// garbageMeter decides when to return memory. Its fields are the total of allocated bytes at the last check and at the last return.
type garbageMeter struct{ checked, returned uint64 }

// due reports whether to return memory now: the agent is idle, and a burst of work or a long idle time has left enough garbage.
func (g *garbageMeter) due(allocated, live uint64) bool {
	busy := allocated-g.checked >= burstBytes
	g.checked = allocated
	if busy || allocated-g.returned < live/idleGarbageShare {
		return false
	}
	g.returned = allocated
	return true
}
