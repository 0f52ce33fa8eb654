package agent

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/internal/testkit/longtest"
)

// An assigned is a kind of value that doors assign without a leader. All values of one kind must have the same size.
type assigned struct {
	what string
	// ranges is a manifest with room for at least eight values. Less room makes collisions more frequent.
	ranges string
	// create creates a holder through a door that has just admitted the host name; nil if the host itself is the holder.
	create func(door *fleetHost, name string)
	// shown returns the value of each holder as a host shows it; "" for a holder that still needs one.
	shown func(h *fleetHost) map[string]string
}

var assignedKinds = []assigned{
	{what: "pod range", ranges: clusterCIDR("pods", "ipv4: 10.244.0.0/25"), shown: (*fleetHost).podRanges},
}

// assignmentLog has every pair of a holder and a value that any host has shown.
type assignmentLog map[[2]string]bool

func (l assignmentLog) holdersOf(value string) (count int) {
	for pair := range l {
		if pair[1] == value {
			count++
		}
	}
	return count
}

// Hosts join on all sides of random network partitions. After each partition has healed, all hosts show the same values, no value has
// two holders, and a value has changed only if it had two holders.
func TestAssignedValuesAreUniqueAfterPartitions(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	seeds, changed := uint64(3), 0
	if os.Getenv("PICKET_SOAK") != "" {
		seeds = 30
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withFleet(t, 3, func(t *testing.T, f *testFleet) {
				random, logs := rand.New(rand.NewPCG(seed, 43)), map[string]assignmentLog{}
				f.guard()
				for _, kind := range assignedKinds {
					f.hosts[random.IntN(3)].apply(kind.ranges)
					logs[kind.what] = assignmentLog{}
				}
				f.expectAssignmentsAgree(logs)
				for _, joining := range []int{3, 2} {
					f.joinInPartitions(random, joining)
					f.observeAssignments(logs, 30*time.Second)
					f.net.Heal()
					f.expectAssignmentsAgree(logs)
				}
				f.observeAssignments(logs, 20*time.Second)
				f.expectAssignmentsAgree(logs)
				changed += f.checkChanges(logs)
			})
		})
	}
	t.Logf("%d values changed in conflicts", changed)
	if changed == 0 {
		t.Error("no seed causes a conflict")
	}
}

// joinInPartitions separates the three doors, with random plain hosts on their sides, and lets new hosts join on different sides.
func (f *testFleet) joinInPartitions(random *rand.Rand, count int) {
	sides := make([][]string, 3)
	for i, h := range f.hosts {
		if i >= len(sides) {
			i = random.IntN(len(sides))
		}
		sides[i] = append(sides[i], h.cfg.Node.Name)
	}
	doors, joining := random.Perm(len(sides))[:count], []*fleetHost(nil)
	for _, side := range doors {
		h := f.prepare(fmt.Sprintf("new-%06d", random.IntN(1e6)), false)
		h.cfg.Cluster.Join = []string{f.hosts[side].machine.Addr().String() + ":9745"}
		sides[side], joining = append(sides[side], h.cfg.Node.Name), append(joining, h)
	}
	f.net.Partition(sides...)
	for i, h := range joining {
		time.Sleep(time.Duration(random.IntN(5000)) * time.Millisecond)
		f.hosts = append(f.hosts, h)
		h.boot()
		for _, kind := range assignedKinds {
			if kind.create != nil {
				kind.create(f.hosts[doors[i]], h.cfg.Node.Name)
			}
		}
	}
}

// recordAssignments logs what the hosts show. It reports whether they agree, and every holder has a value of its own.
func (f *testFleet) recordAssignments(logs map[string]assignmentLog) (agree bool) {
	agree = true
	for _, kind := range assignedKinds {
		first := kind.shown(f.hosts[0])
		for _, h := range f.up() {
			shown, held := kind.shown(h), map[string]bool{}
			agree = agree && len(shown) == len(first)
			for holder, value := range shown {
				agree = agree && value != "" && !held[value] && first[holder] == value
				if held[value] = true; value != "" {
					logs[kind.what][[2]string{holder, value}] = true
				}
			}
		}
	}
	return agree
}

func (f *testFleet) observeAssignments(logs map[string]assignmentLog, d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		synctest.Wait()
		f.recordAssignments(logs)
	}
}

func (f *testFleet) expectAssignmentsAgree(logs map[string]assignmentLog) {
	f.t.Helper()
	f.within(3*time.Minute, "all hosts show the same, unique values", func() bool { return f.recordAssignments(logs) && f.allReady() })
}

// checkChanges checks that only contested values have changed, and returns the number of changes.
func (f *testFleet) checkChanges(logs map[string]assignmentLog) (changed int) {
	for _, kind := range assignedKinds {
		final := kind.shown(f.hosts[0])
		for pair := range logs[kind.what] {
			if holder, value := pair[0], pair[1]; final[holder] != value {
				if changed++; logs[kind.what].holdersOf(value) < 2 {
					f.t.Errorf("the %s of %s changed from %s to %s without a conflict", kind.what, holder, value, final[holder])
				}
			}
		}
	}
	return changed
}
