package cluster

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/cluster/clustertest"
)

// acceptsMove restarts the last host with another address, while its former address still leads to it.
func acceptsMove(t *testing.T, f *testFleet, hosts []*testHost, down, limit time.Duration) {
	t.Helper()
	moved := hosts[len(hosts)-1]
	moved.stop()
	time.Sleep(down)
	f.net.Renumber(moved.host)
	moved.start(hosts[0])
	reportsClone := func(h *testHost) bool {
		return len(h.m.Snapshot().Conflicts) > 0 || h.log.has("ERROR", "the same name")
	}
	t.Log("accepted after", f.within(limit, "all hosts have the new address", func() bool { return agree(hosts...) }))
	for range 60 {
		time.Sleep(time.Second)
		if slices.ContainsFunc(hosts, reportsClone) {
			t.Fatal("one machine is reported as two")
		}
	}
	if !agree(hosts...) {
		t.Error("the new address did not last")
	}
}

func TestAHostMovesWhileItsFormerAddressAnswers(t *testing.T) {
	for name, c := range map[string]struct {
		hosts int
		keyed bool
		down  time.Duration
	}{
		"two hosts":           {hosts: 2, keyed: true},
		"without encryption":  {hosts: 3},
		"as systemd restarts": {hosts: 5, keyed: true, down: 2 * time.Second},
		"twelve hosts":        {hosts: 12, keyed: true},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, 92, func(t *testing.T, f *testFleet) {
				if c.keyed {
					f.keyed()
				}
				hosts := f.addMany(c.hosts)
				f.within(settles, "all agree", func() bool { return agree(hosts...) })
				time.Sleep(10 * time.Second)
				acceptsMove(t, f, hosts, c.down, 15*time.Second)
			})
		})
	}
}

func TestAHostMovesWithTheProfileWAN(t *testing.T) {
	inFleet(t, 93, func(t *testing.T, f *testFleet) {
		f.change = func(c *MembershipConfig) { c.Gossip.Profile = "wan" }
		hosts := f.addMany(3)
		f.within(settles, "three agree", func() bool { return agree(hosts...) })
		time.Sleep(time.Minute)
		acceptsMove(t, f, hosts, 0, 2*time.Minute)
	})
}

// Many routers do not return a host's packets for its own public address.
func TestAHostMovesAwayFromAnAddressThatItCannotReach(t *testing.T) {
	inFleet(t, 94, func(t *testing.T, f *testFleet) {
		hosts := f.addMany(3)
		f.within(settles, "three agree", func() bool { return agree(hosts...) })
		time.Sleep(10 * time.Second)
		f.net.Drop(func(traffic clustertest.Traffic) bool { return traffic.From == traffic.To })
		acceptsMove(t, f, hosts, 0, 40*time.Second)
	})
}

// The copy has the state of the original, so it starts like a host that has moved.
func TestACopiedDiskIsNoMove(t *testing.T) {
	inFleet(t, 95, func(t *testing.T, f *testFleet) {
		hosts := f.addMany(3)
		f.within(settles, "three agree", func() bool { return agree(hosts...) })
		time.Sleep(10 * time.Second)
		original, path := hosts[2], t.TempDir()+"/state.db"
		if err := original.db.View(func(tx *bbolt.Tx) error { return tx.CopyFile(path, 0o600) }); err != nil {
			t.Fatal(err)
		}
		db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { db.Close() })
		copied := &testHost{f: f, name: original.name, auth: original.auth, db: db, log: &logBook{}, host: f.net.Host("copy")}
		f.hosts = append(f.hosts, copied)
		copied.start(hosts[0])

		reportsCopy := func(h *testHost) bool { return slices.ContainsFunc(h.m.Snapshot().Conflicts, Conflict.Lasts) }
		awaitReport := func(limit time.Duration, anyOf ...*testHost) {
			t.Log("reported after further", f.within(limit, "the copy is reported", func() bool {
				if !hosts[0].sees(original) {
					t.Fatal("the copy has displaced the original")
				}
				return slices.ContainsFunc(anyOf, reportsCopy)
			}))
		}
		awaitReport(2*time.Minute, original)
		awaitReport(2*time.Minute, copied)
		awaitReport(2*time.Minute, hosts[0], hosts[1])

		// The copy contacts the other hosts at random. Their status does not depend on that: see TestEveryHostShowsACloneWhileItRuns.
		awaitReport(10*time.Minute, hosts[0])
		awaitReport(10*time.Minute, hosts[1])
	})
}
