package network

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// An assigned is a kind of value that doors assign without a leader. All values of one kind must have the same size.
type assigned struct {
	what string
	// ranges is a manifest with room for at least eight values. Less room makes collisions more frequent.
	ranges string
	// create creates a holder through a door that has just admitted the host name; nil if the host itself is the holder.
	create func(door *agenttest.FleetHost, name string)
	// shown returns the value of each holder as a host shows it; "" for a holder that still needs one.
	shown func(h *agenttest.FleetHost) map[string]string
}

var assignedKinds = []assigned{
	{what: "pod range", ranges: clusterCIDR("pods", "ipv4: 10.244.0.0/25"), shown: (*agenttest.FleetHost).PodRanges},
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
			agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
				random, logs := rand.New(rand.NewPCG(seed, 43)), map[string]assignmentLog{}
				for _, kind := range assignedKinds {
					f.Hosts[random.IntN(3)].Apply(kind.ranges)
					logs[kind.what] = assignmentLog{}
				}
				expectAssignmentsAgree(f, logs)
				for _, joining := range []int{3, 2} {
					joinInPartitions(f, random, joining)
					observeAssignments(f, logs, 30*time.Second)
					f.Net.Heal()
					expectAssignmentsAgree(f, logs)
				}
				observeAssignments(f, logs, 20*time.Second)
				expectAssignmentsAgree(f, logs)
				changed += checkChanges(f, logs)
			})
		})
	}
	t.Logf("%d values changed in conflicts", changed)
	if changed == 0 {
		t.Error("no seed causes a conflict")
	}
}

// joinInPartitions separates the three doors, with random plain hosts on their sides, and lets new hosts join on different sides.
func joinInPartitions(f *agenttest.Fleet, random *rand.Rand, count int) {
	sides := make([][]string, 3)
	for i, h := range f.Hosts {
		if i >= len(sides) {
			i = random.IntN(len(sides))
		}
		sides[i] = append(sides[i], h.Config.Node.Name)
	}
	doors, joining := random.Perm(len(sides))[:count], []*agenttest.FleetHost(nil)
	for _, side := range doors {
		h := f.Prepare(fmt.Sprintf("new-%06d", random.IntN(1e6)), false)
		h.Config.Cluster.Join = []string{f.Hosts[side].Machine.Addr().String() + ":9745"}
		sides[side], joining = append(sides[side], h.Config.Node.Name), append(joining, h)
	}
	f.Net.Partition(sides...)
	for i, h := range joining {
		time.Sleep(time.Duration(random.IntN(5000)) * time.Millisecond)
		f.Hosts = append(f.Hosts, h)
		h.Boot()
		for _, kind := range assignedKinds {
			if kind.create != nil {
				kind.create(f.Hosts[doors[i]], h.Config.Node.Name)
			}
		}
	}
}

// recordAssignments logs what the hosts show. It reports whether they agree, and every holder has a value of its own.
func recordAssignments(f *agenttest.Fleet, logs map[string]assignmentLog) (agree bool) {
	agree = true
	for _, kind := range assignedKinds {
		first := kind.shown(f.Hosts[0])
		for _, h := range f.Up() {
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

func observeAssignments(f *agenttest.Fleet, logs map[string]assignmentLog, d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		synctest.Wait()
		recordAssignments(f, logs)
	}
}

func expectAssignmentsAgree(f *agenttest.Fleet, logs map[string]assignmentLog) {
	f.T.Helper()
	f.Within(3*time.Minute, "all hosts show the same, unique values", func() bool { return recordAssignments(f, logs) && f.AllReady() })
}

// checkChanges checks that only contested values have changed, and returns the number of changes.
func checkChanges(f *agenttest.Fleet, logs map[string]assignmentLog) (changed int) {
	for _, kind := range assignedKinds {
		final := kind.shown(f.Hosts[0])
		for pair := range logs[kind.what] {
			if holder, value := pair[0], pair[1]; final[holder] != value {
				if changed++; logs[kind.what].holdersOf(value) < 2 {
					f.T.Errorf("the %s of %s changed from %s to %s without a conflict", kind.what, holder, value, final[holder])
				}
			}
		}
	}
	return changed
}
