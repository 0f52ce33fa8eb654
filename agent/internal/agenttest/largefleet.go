package agenttest

import (
	"os"
	goruntime "runtime"
	"strconv"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// SettledHeap returns the live heap after the agents' periodic cleanup.
func SettledHeap(f *Fleet) int64 {
	for _, h := range f.Hosts {
		h.Loop.Events.Expire()
	}
	f.Hosts[0].After(70 * time.Second)
	for _, h := range f.Hosts {
		h.Loop.Cache.Expire()
	}
	var stats goruntime.MemStats
	goruntime.GC()
	goruntime.GC() // the second collection empties sync.Pools
	goruntime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// FleetSize is the number of hosts in tests of large fleets; PICKET_HOSTS makes them larger.
func FleetSize(t *testing.T, usual int) int {
	text := os.Getenv("PICKET_HOSTS")
	if text == "" {
		return usual
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 10 {
		t.Fatalf("PICKET_HOSTS is %q: it must be a number of at least 10", text)
	}
	return n
}

// ProcessorTime is what this process has used.
func ProcessorTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// LargeFleet measures what its hosts do for each step of a test.
type LargeFleet struct {
	*Fleet
	Size  int
	ended uint64 // what agents had sent that have ended
}

// Step runs f and prints its virtual time, and the traffic and the processor time of each host.
func (f *LargeFleet) Step(what string, do func()) (bytes float64) {
	f.T.Helper()
	began, processor, sent := time.Now(), ProcessorTime(), f.sent()
	do()
	bytes = float64(f.sent()-sent) / float64(f.Size)
	f.T.Logf("%4d hosts | %-46s | %9s | %8.1f kB a host | %7.1f ms of processor a host", f.Size, what, time.Since(began).Round(10*time.Millisecond),
		bytes/1000, float64((ProcessorTime()-processor).Microseconds())/1000/float64(f.Size))
	return bytes
}

// sent is the traffic of all hosts, in bytes.
func (f *LargeFleet) sent() uint64 {
	sent := f.ended + uint64(f.Net.Counts().Bytes)
	for _, h := range f.Hosts {
		sent += streamed(h)
	}
	return sent
}

// streamed is what a host's agent has sent besides packets since it started.
func streamed(h *FleetHost) uint64 {
	if h.Host.Loop == nil {
		return 0
	}
	return h.Loop.Fleet.Replication.Stats().BytesSent
}

// Start starts hosts at the same virtual time.
func (f *LargeFleet) Start(hosts []*FleetHost) {
	for _, h := range hosts {
		f.ended += streamed(h)
		h.Boot()
	}
}

// RollsOut waits until an image runs on all hosts that are up, and sees to it that never more than a tenth are in their turn.
func (f *LargeFleet) RollsOut(image string) {
	f.T.Helper()
	f.Within(10*time.Minute, image+" is available everywhere", func() bool {
		synctest.Wait() // now all loops rest, and their state may be read
		updating, done := 0, true
		for _, h := range f.Up() {
			d := h.Loop.Specs.Entries[Web]
			done = done && d != nil && d.OwnStatus.Available && h.Runs(image)
			if d != nil && d.OwnStatus.Updating {
				updating++
			}
		}
		if updating > (f.Size+9)/10 {
			f.T.Fatalf("%d hosts update at a time", updating)
		}
		return done && updating == 0
	})
}
