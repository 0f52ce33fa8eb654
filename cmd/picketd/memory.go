package main

import (
	"os"
	goruntime "runtime"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"time"

	"github.com/picketd/picket/internal/sys/cpuwait"
)

const (
	// baseGCPercent starts a garbage collection when the heap has grown by half, not only when it has doubled. The agent is mostly idle,
	// and the pods need the memory: a smaller resident set is worth a little CPU time.
	baseGCPercent = 50
	// minHeadroom is how much a small heap may grow instead in a busy fleet. Each host then processes so many statuses that collections
	// would take a fifth of its CPU time. The headroom costs about 4 MB even when the agent is idle.
	minHeadroom = 12 << 20
)

// startGCPercent gives a starting agent the headroom of a busy fleet, until the first check of its memory. It does not know its fleet yet,
// and would otherwise collect ten times while its heap grows.
var startGCPercent = gcPercent(cpuwait.BusyFleet, 0)

// gcPercent returns the value for tuneGC, in steps of baseGCPercent so that it rarely changes.
func gcPercent(hosts int, live uint64) int {
	if hosts < cpuwait.BusyFleet {
		return baseGCPercent
	}
	steps := 100 * minHeadroom / baseGCPercent / max(live, minHeadroom/2)
	return baseGCPercent * int(max(steps, 1))
}

// tuneGC sets the garbage collector's target, unless GOGC overrides it. It stops all goroutines for a moment.
func tuneGC(percent int) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(percent)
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
	// startCheckInterval is how often it adapts the headroom before the first check, because a large fleet's heap grows quickly.
	startCheckInterval = time.Second
	// burstBytes is the allocation between two checks from which the agent counts as busy.
	burstBytes = 2 << 20
	// idleGarbageShare bounds the garbage of an idle agent to this fraction of its live heap. A collection costs time in proportion to the
	// live heap, so the cost per allocated byte is the same in a fleet of any size.
	idleGarbageShare = 4
)

// returnMemory returns free memory to the host, because Go keeps it for a long time. That costs a garbage collection, so it is never done
// while the agent is busy. It also adapts the collector to the number of hosts. It returns when done is closed.
func returnMemory(done <-chan struct{}, hosts func() int) {
	tick, starting := time.NewTicker(memoryCheckInterval), time.NewTicker(startCheckInterval)
	defer tick.Stop()
	defer starting.Stop()
	percent := startGCPercent
	adapt := func(hosts int, live uint64) {
		if wanted := gcPercent(hosts, live); wanted != percent {
			percent = wanted
			tuneGC(percent)
		}
	}
	var garbage garbageMeter
	for {
		select {
		case <-done:
			return
		case <-starting.C:
			_, live := readHeap()
			adapt(cpuwait.BusyFleet, live)
		case <-tick.C:
			starting.Stop()
			allocated, live := readHeap()
			adapt(hosts(), live)
			if garbage.due(allocated, live) {
				debug.FreeOSMemory()
			}
		}
	}
}

// readHeap returns the total of allocated bytes, and the size of the heap after the last collection.
func readHeap() (allocated, live uint64) {
	samples := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(samples)
	return samples[0].Value.Uint64(), samples[1].Value.Uint64()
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
