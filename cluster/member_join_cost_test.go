package cluster

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/picketd/picket/cluster/clustertest"
)

// When a whole fleet starts, each connection of a new host is multiplied at the seeds.
func TestNewHostJoinsThroughOneSeed(t *testing.T) {
	withAgents(t, 1, lossless, func(t *testing.T, f *agents) {
		seeds := f.addMany(3)
		f.within(time.Minute, "the seeds meet", f.met)
		time.Sleep(time.Minute)
		f.net.Drop(func(t clustertest.Traffic) bool { return !t.Stream && t.To == "new" })
		a := f.add("new", false, seeds...)
		f.within(time.Second, "it has the roster", func() bool { return len(a.roster.All()) == 4 })
		if s := a.m.Stats(); s.JoinsTried != 1 || a.m.stats.received.Load() != 1 {
			t.Errorf("it has dialed %d seeds, and received %d messages; want one of each", s.JoinsTried, a.m.stats.received.Load())
		}
	})
}

func TestJoinFailuresAreRarelyReportedToASilentSeed(t *testing.T) {
	withAgents(t, 1, lossless, func(t *testing.T, f *agents) {
		seed := f.add("seed", true)
		gossipPort := seed.m.members.ownAddress().Port()
		var reports atomic.Int32
		f.net.Drop(func(t clustertest.Traffic) bool {
			if t.Opening && t.From == "new" && t.Port != gossipPort {
				reports.Add(1)
			}
			return !t.Opening
		})
		defer f.net.Heal()
		f.add("new", false, seed)
		if time.Sleep(3 * time.Minute); reports.Load() == 0 || reports.Load() > 8 {
			t.Errorf("the seed got %d reports in three minutes", reports.Load())
		}
	})
}
