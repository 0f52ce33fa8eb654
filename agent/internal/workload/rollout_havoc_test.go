package workload

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// havoc kills hosts and cuts links for a while, and then lets all be well again.
type havoc struct {
	f      *agenttest.Fleet
	random *rand.Rand
	turns  map[string]bool // killed in their turn
	down   map[*agenttest.FleetHost]time.Time
}

// happen does something, or nothing.
func (tr *havoc) happen(now time.Time) {
	for h, until := range tr.down {
		if now.After(until) {
			h.Boot()
			delete(tr.down, h)
			delete(tr.turns, h.Config.Node.Name)
		}
	}
	h := tr.f.Hosts[1+tr.random.IntN(len(tr.f.Hosts)-1)]
	switch tr.random.IntN(40) {
	case 0:
		if len(tr.down) < 3 && h.End != nil {
			tr.turns[h.Config.Node.Name] = h.Own().Updating
			h.Kill()
			tr.down[h] = now.Add(time.Duration(1+tr.random.IntN(20)) * time.Second)
		}
	case 1:
		other := tr.f.Hosts[tr.random.IntN(len(tr.f.Hosts))]
		tr.f.Net.Cut(h.Config.Node.Name, other.Config.Node.Name)
	case 2:
		tr.f.Net.Heal()
	}
}

// Thirty whole agents roll out while hosts crash and links drop: never more than the budget take their pods down, and it ends.
func TestThirtyAgentsRollOut(t *testing.T) {
	longtest.SkipUnlessSoak(t)
	const hosts = 30
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		f.GrowTo(hosts)
		f.RunWeb(hosts)
		for i, c := range []struct {
			maxUnavailable string
			budget         int
		}{{"1", 1}, {"3", 3}, {"20%", 6}} {
			image := fmt.Sprintf("busybox:%d", i+2)
			f.Hosts[hosts/3].Apply(agenttest.WebUpdating(image, c.maxUnavailable, ""))
			survives(f, 8*time.Second, rand.New(rand.NewPCG(uint64(i), 1)), c.budget)
			took, _ := f.RollsOut(3*time.Minute, image, c.budget)
			t.Logf("maxUnavailable %s: all is done %s after the trouble", c.maxUnavailable, took)
		}
	})
}

// survives looks on while hosts crash and links drop, and lets all be well again.
func survives(f *agenttest.Fleet, d time.Duration, random *rand.Rand, budget int) {
	f.T.Helper()
	h := &havoc{f: f, random: random, turns: map[string]bool{}, down: map[*agenttest.FleetHost]time.Time{}}
	for began := time.Now(); time.Since(began) < d; time.Sleep(40 * time.Millisecond) {
		h.happen(time.Now())
		now := f.Updating()
		for name, turn := range h.turns {
			if turn {
				now = append(now, name)
			}
		}
		if len(now) > budget {
			f.T.Fatalf("%v are down at a time", now)
		}
	}
	for host := range h.down {
		host.Boot()
	}
	f.Net.Heal()
}
