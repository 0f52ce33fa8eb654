package agent_test

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// met reports whether every host that is up hears so many hosts, itself included.
func met(f *agenttest.LargeFleet, alive int) bool {
	return f.Everywhere(func(h *agenttest.FleetHost) bool {
		heard := 0
		for _, m := range h.Loop.Fleet.Members().Members {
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
	n := agenttest.FleetSize(t, usual)
	agenttest.WithFleet(t, 0, func(t *testing.T, fleet *agenttest.Fleet) {
		f := &agenttest.LargeFleet{Fleet: fleet, Size: n}
		for i := range n {
			h := f.Prepare(fmt.Sprintf("host-%04d", i+1), i < 3)
			h.LeastWork = time.Duration(n) * time.Microsecond
			f.Hosts = append(f.Hosts, h)
		}
		f.Step("all start at once", func() {
			f.Start(f.Hosts)
			f.Within(5*time.Minute, "all hear all", func() bool { return met(f, n) })
		})
		time.Sleep(2 * time.Minute) // young hosts look around
		f.Step("a minute without news", func() { time.Sleep(time.Minute) })
		f.Step("a DaemonSet is applied", func() {
			f.Hosts[0].Apply(agenttest.WebUpdating("busybox:1", "10%", ""))
			f.RollsOut("busybox:1")
		})
		f.Step("an update, a tenth at a time", func() {
			f.Hosts[1].Apply(agenttest.WebUpdating("busybox:2", "10%", ""))
			f.RollsOut("busybox:2")
		})
		rack := f.Hosts[n-n/10:]
		f.Step("a rack is lost", func() {
			for _, h := range rack {
				h.PowerCut()
			}
			f.Within(5*time.Minute, "all others know", func() bool { return met(f, n-len(rack)) })
		})
		f.Step("an update goes on without it", func() {
			f.Hosts[0].Apply(agenttest.WebUpdating("busybox:3", "10%", ""))
			f.RollsOut("busybox:3")
		})
		f.Step("the rack is back", func() {
			f.Start(rack)
			f.Within(5*time.Minute, "all hear all", func() bool { return met(f, n) })
			f.RollsOut("busybox:3")
		})
		before := containers(f)
		f.Step("all agents are restarted at once", func() {
			for _, h := range f.Hosts {
				h.Kill()
			}
			f.Start(f.Hosts)
			f.Within(5*time.Minute, "all hear all", func() bool { return met(f, n) })
			f.RollsOut("busybox:3")
		})
		time.Sleep(time.Minute)
		if after := containers(f); !slices.Equal(before, after) {
			t.Error("the restart of the agents has replaced containers")
		}
		for _, h := range f.Hosts {
			if s := h.DaemonSet("web").Status; int(s.NumberAvailable) != n || int(s.UpdatedNumberScheduled) != n {
				t.Errorf("%s shows %d available and %d updated pods of %d", h.Config.Node.Name, s.NumberAvailable, s.UpdatedNumberScheduled, n)
			}
		}
	})
}

// containers are the ids of all running containers.
func containers(f *agenttest.LargeFleet) (ids []string) {
	for _, h := range f.Hosts {
		for _, c := range h.Running() {
			ids = append(ids, c.ID)
		}
	}
	slices.Sort(ids)
	return ids
}
