package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/testkit/longtest"
)

var lossless = clustertest.Faults{Delay: time.Millisecond, Jitter: time.Millisecond}

func TestAnApplyReachesAll(t *testing.T) {
	withAgents(t, 1, lossless, func(t *testing.T, f *agents) {
		hosts := f.addMany(5)
		f.within(settles, "they meet", f.met)
		hosts[3].mustPut("DaemonSet/default/web", "v1")
		took := f.within(time.Second, "it is everywhere", func() bool {
			return f.everyone(func(a *agent) bool { return a.has("DaemonSet/default/web", "v1") })
		})
		t.Logf("everywhere after %s", took)
		hosts[0].say("default/web", "running")
		f.within(time.Second, "the status is everywhere", func() bool {
			return f.everyone(func(a *agent) bool {
				st, ok := a.statuses.Get("host-00", "default/web")
				return ok && string(st.Body) == "running"
			})
		})
		large := strings.Repeat("x", 1<<20)
		hosts[1].mustPut("ConfigMap/default/large", large)
		f.within(time.Second, "a large object is everywhere", func() bool {
			return f.everyone(func(a *agent) bool { return a.has("ConfigMap/default/large", large) })
		})
		if _, err := hosts[2].put(Write{Key: "ConfigMap/default/huge", Body: make([]byte, MaxBody+1)}); err == nil || !strings.Contains(err.Error(), "4194305") || !strings.Contains(err.Error(), "4194304") {
			t.Errorf("an object over the limit: %v", err)
		}
	})
}

func TestALateHostGetsAll(t *testing.T) {
	withAgents(t, 2, lossless, func(t *testing.T, f *agents) {
		hosts := f.addMany(3)
		f.within(settles, "they meet", f.met)
		for i := range 500 {
			hosts[i%3].mustPut(fmt.Sprintf("ConfigMap/default/c-%d", i), "x")
		}
		hosts[0].say("default/web", "running")
		late := f.add("late", true, hosts[1])
		began := time.Now()
		<-late.r.catchUp.synced
		t.Logf("synced after %s", time.Since(began))
		if len(late.store.All()) != 500 {
			t.Errorf("it has %d objects when it says that it is in step", len(late.store.All()))
		}
		f.within(settles, "all are alike", func() bool { return alike(f.list) })
	})
}

// A host that can take nothing of what it lacks compares at its usual pace.
func TestComparisonsInVainKeepTheirBackoff(t *testing.T) {
	longtest.SkipIfShort(t)
	withAgents(t, 3, lossless, func(t *testing.T, f *agents) {
		hosts := f.addMany(3)
		f.within(settles, "they meet", f.met)
		var writes []Write
		for i := range 2 * manyElements {
			writes = append(writes, content(fmt.Sprintf("ConfigMap/default/c-%d", i), "x"))
		}
		if _, err := hosts[0].put(writes...); err != nil {
			t.Fatal(err)
		}
		f.within(settles, "all have the objects", func() bool { return alike(f.list) })
		f.permit = func(Signer, string) error { return errors.New("refused") }
		late := f.add("late", true, hosts[0])
		f.within(settles, "it meets the others", f.met)
		time.Sleep(time.Minute)
		before := late.r.Stats().Rounds
		time.Sleep(time.Minute)
		if rounds := late.r.Stats().Rounds - before; rounds > 40 || len(late.store.All()) > 0 {
			t.Errorf("%d comparisons in a minute brought %d objects", rounds, len(late.store.All()))
		}
	})
}

// The list of neighbours can be a moment older than the loss of the last one.
func TestComparisonAfterTheLastNeighbourIsLost(t *testing.T) {
	withAgents(t, 5, lossless, func(_ *testing.T, f *agents) {
		r := f.addMany(1)[0].r.scheduler
		r.mu.Lock()
		r.neighbourNames, r.neighboursEpoch, r.neighboursUntil = []string{"host-01"}, 0, time.Now().Add(refreshEvery)
		r.nextNeighbour = randomEvery - 1
		r.mu.Unlock()
		r.scheduleRegular(time.Now())
	})
}

// The disk of a host takes no objects, but statuses are in memory only.
func TestStatusesComeWithoutTheObjects(t *testing.T) {
	withAgents(t, 4, lossless, func(t *testing.T, f *agents) {
		first := f.addMany(1)[0]
		first.mustPut("ConfigMap/default/c", "x")
		for i := range manyElements + 1 { // so many are not pushed
			first.say(fmt.Sprintf("default/web-%d", i), "running")
		}
		late := f.add("late", true)
		if err := late.db.Update(func(tx *bbolt.Tx) error { // bbolt refuses a record where a bucket is
			_, err := tx.Bucket(bucketObjects).CreateBucket([]byte("ConfigMap/default/c"))
			return err
		}); err != nil {
			t.Fatal(err)
		}
		late.stop()
		late.start(first)
		f.within(settles, "the statuses are there", func() bool { return len(late.statuses.Of(first.name)) > manyElements })
		if len(late.store.All()) > 0 {
			t.Error("the object has come, too")
		}
	})
}
