package cluster

import (
	"testing"
	"time"

	"github.com/picketd/picket/cluster/clustertest"
)

// Packets are too full for a notice, as they are after the start of a large fleet.
func TestNoticesSpreadWhileGossipIsFull(t *testing.T) {
	const hosts, largestPing = 12, 300
	withAgents(t, 1, lossless, func(_ *testing.T, f *agents) {
		list := f.addMany(hosts)
		defer f.stopAll()
		agree := func() bool {
			return f.everyone(func(a *agent) bool {
				return a.m.members.aliveCount() == hosts && a.roster.Digest() == list[0].roster.Digest()
			})
		}
		f.step("they meet", 30*time.Second, agree)
		time.Sleep(30 * time.Second)
		f.net.Drop(func(t clustertest.Traffic) bool { return !t.Stream && t.Size > largestPing })
		if err := list[hosts-1].m.BumpRosterEntry(); err != nil {
			f.t.Fatal(err)
		}
		f.step("all have the new entry", time.Second, agree)
	})
}
