package agent

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/internal/testkit/longtest"
)

// fleetSize is the number of hosts in tests of large fleets; PICKET_HOSTS makes them larger.
func fleetSize(t *testing.T, usual int) int {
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

// processorTime is what this process has used.
func processorTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// largeFleet measures what its hosts do for each step of a test.
type largeFleet struct {
	*testFleet
	size  int
	ended uint64 // what agents had sent that have ended
}

// step runs f and prints its virtual time, and the traffic and the processor time of each host.
func (f *largeFleet) step(what string, do func()) (bytes float64) {
	f.t.Helper()
	began, processor, sent := time.Now(), processorTime(), f.sent()
	do()
	bytes = float64(f.sent()-sent) / float64(f.size)
	f.t.Logf("%4d hosts | %-46s | %9s | %8.1f kB a host | %7.1f ms of processor a host", f.size, what, time.Since(began).Round(10*time.Millisecond),
		bytes/1000, float64((processorTime()-processor).Microseconds())/1000/float64(f.size))
	return bytes
}

// sent is the traffic of all hosts, in bytes.
func (f *largeFleet) sent() uint64 {
	sent := f.ended + uint64(f.net.Counts().Bytes)
	for _, h := range f.hosts {
		sent += streamed(h)
	}
	return sent
}

// streamed is what a host's agent has sent besides packets since it started.
func streamed(h *fleetHost) uint64 {
	if h.testHost.loop == nil {
		return 0
	}
	return h.loop.Fleet.Replication.Stats().BytesSent
}

// start starts hosts at the same virtual time.
func (f *largeFleet) start(hosts []*fleetHost) {
	for _, h := range hosts {
		f.ended += streamed(h)
		h.boot()
	}
}

// met reports whether every host that is up hears so many hosts, itself included.
func (f *largeFleet) met(alive int) bool {
	return f.everywhere(func(h *fleetHost) bool {
		heard := 0
		for _, m := range h.loop.Fleet.Members().Members {
			if m.Alive && m.Listed {
				heard++
			}
		}
		return heard == alive
	})
}

// A fleet of whole agents: all start at once, run a DaemonSet, update it a tenth at a time, lose a rack and have it back, and all agents are
// restarted at once.
func TestLargeFleet(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	usual := 20
	if os.Getenv("PICKET_SOAK") != "" {
		usual = 100
	}
	n := fleetSize(t, usual)
	withFleet(t, 0, func(t *testing.T, fleet *testFleet) {
		f := &largeFleet{testFleet: fleet, size: n}
		for i := range n {
			h := f.prepare(fmt.Sprintf("host-%04d", i+1), i < 3)
			h.leastWork = time.Duration(n) * time.Microsecond
			f.hosts = append(f.hosts, h)
		}
		f.step("all start at once", func() {
			f.start(f.hosts)
			f.within(5*time.Minute, "all hear all", func() bool { return f.met(n) })
		})
		if _, err := f.hosts[0].raiseLevel(); err != nil { // as in a new fleet
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute) // young hosts look around
		f.step("a minute without news", func() { time.Sleep(time.Minute) })
		f.step("a DaemonSet is applied", func() {
			f.hosts[0].apply(webUpdating("busybox:1", "10%", ""))
			f.rollsOut("busybox:1")
		})
		f.step("an update, a tenth at a time", func() {
			f.hosts[1].apply(webUpdating("busybox:2", "10%", ""))
			f.rollsOut("busybox:2")
		})
		rack := f.hosts[n-n/10:]
		f.step("a rack is lost", func() {
			for _, h := range rack {
				h.powerCut()
			}
			f.within(5*time.Minute, "all others know", func() bool { return f.met(n - len(rack)) })
		})
		f.step("an update goes on without it", func() {
			f.hosts[0].apply(webUpdating("busybox:3", "10%", ""))
			f.rollsOut("busybox:3")
		})
		f.step("the rack is back", func() {
			f.start(rack)
			f.within(5*time.Minute, "all hear all", func() bool { return f.met(n) })
			f.rollsOut("busybox:3")
		})
		before := f.containers()
		f.step("all agents are restarted at once", func() {
			for _, h := range f.hosts {
				h.kill()
			}
			f.start(f.hosts)
			f.within(5*time.Minute, "all hear all", func() bool { return f.met(n) })
			f.rollsOut("busybox:3")
		})
		time.Sleep(time.Minute)
		if after := f.containers(); !slices.Equal(before, after) {
			t.Error("the restart of the agents has replaced containers")
		}
		for _, h := range f.hosts {
			if s := h.daemonSet("web").Status; int(s.NumberAvailable) != n || int(s.UpdatedNumberScheduled) != n {
				t.Errorf("%s shows %d available and %d updated pods of %d", h.cfg.Node.Name, s.NumberAvailable, s.UpdatedNumberScheduled, n)
			}
		}
	})
}

// containers are the ids of all running containers.
func (f *largeFleet) containers() (ids []string) {
	for _, h := range f.hosts {
		for _, c := range h.running() {
			ids = append(ids, c.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// rollsOut waits until an image runs on all hosts that are up, and sees to it that never more than a tenth are in their turn.
func (f *largeFleet) rollsOut(image string) {
	f.t.Helper()
	f.within(10*time.Minute, image+" is available everywhere", func() bool {
		synctest.Wait() // now all loops rest, and their state may be read
		updating, done := 0, true
		for _, h := range f.up() {
			d := h.loop.specs.Entries[web]
			done = done && d != nil && d.OwnStatus.Available && h.runs(image)
			if d != nil && d.OwnStatus.Updating {
				updating++
			}
		}
		if updating > (f.size+9)/10 {
			f.t.Fatalf("%d hosts update at a time", updating)
		}
		return done && updating == 0
	})
}
