package agent

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/longtest"
)

// havoc kills hosts and cuts links for a while, and then lets all be well again.
type havoc struct {
	f      *testFleet
	random *rand.Rand
	turns  map[string]bool // killed in their turn
	down   map[*fleetHost]time.Time
}

// happen does something, or nothing.
func (tr *havoc) happen(now time.Time) {
	for h, until := range tr.down {
		if now.After(until) {
			h.boot()
			delete(tr.down, h)
			delete(tr.turns, h.cfg.Node.Name)
		}
	}
	h := tr.f.hosts[1+tr.random.IntN(len(tr.f.hosts)-1)]
	switch tr.random.IntN(40) {
	case 0:
		if len(tr.down) < 3 && h.end != nil {
			tr.turns[h.cfg.Node.Name] = h.own().Updating
			h.kill()
			tr.down[h] = now.Add(time.Duration(1+tr.random.IntN(20)) * time.Second)
		}
	case 1:
		other := tr.f.hosts[tr.random.IntN(len(tr.f.hosts))]
		tr.f.net.Cut(h.cfg.Node.Name, other.cfg.Node.Name)
	case 2:
		tr.f.net.Heal()
	}
}

// Thirty whole agents roll out while hosts crash and links drop: never more than the budget take their pods down, and it ends.
func TestThirtyAgentsRollOut(t *testing.T) {
	longtest.SkipUnlessSoak(t)
	const hosts = 30
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		f.growTo(hosts)
		f.runWeb(hosts)
		for i, c := range []struct {
			maxUnavailable string
			budget         int
		}{{"1", 1}, {"3", 3}, {"20%", 6}} {
			image := fmt.Sprintf("busybox:%d", i+2)
			f.hosts[hosts/3].apply(webUpdating(image, c.maxUnavailable, ""))
			f.survives(8*time.Second, rand.New(rand.NewPCG(uint64(i), 1)), c.budget)
			took, _ := f.rollsOut(3*time.Minute, image, c.budget)
			t.Logf("maxUnavailable %s: all is done %s after the trouble", c.maxUnavailable, took)
		}
	})
}

// survives looks on while hosts crash and links drop, and lets all be well again.
func (f *testFleet) survives(d time.Duration, random *rand.Rand, budget int) {
	f.t.Helper()
	h := &havoc{f: f, random: random, turns: map[string]bool{}, down: map[*fleetHost]time.Time{}}
	for began := time.Now(); time.Since(began) < d; time.Sleep(40 * time.Millisecond) {
		h.happen(time.Now())
		now := f.updating()
		for name, turn := range h.turns {
			if turn {
				now = append(now, name)
			}
		}
		if len(now) > budget {
			f.t.Fatalf("%v are down at a time", now)
		}
	}
	for host := range h.down {
		host.boot()
	}
	f.net.Heal()
}
