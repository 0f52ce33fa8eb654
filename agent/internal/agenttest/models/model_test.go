package models

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// soakSequences is the number of sequences in `make soak`.
const soakSequences = 5000

// TestChangeModel tests that a bad change stops at the canary, is undone completely, and is reported as a failure. See
// docs/design/testing.md. Its files are:
//
//	model_axes_test.go     draws a sequence from a seed
//	model_app_test.go      the user's manifests, and what their containers must see
//	model_steps_test.go    what the user does
//	model_fleet_test.go    the user's connection to the fleet
//	model_nodes_test.go    taints, cordons and labels
//	model_clients_test.go  the requests of kubectl and Helm, and manifest files
//	model_hosts_test.go    the hosts, and the daemon in their containers
//	model_checks_test.go   invariants 1, 2, 4 and 5
//	model_reports_test.go  invariant 3
//	model_jobs_test.go     the invariants for a Job
func TestChangeModel(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	simtest.SkipUnlessMountsWork(t)
	seeds, selected := modelSeeds(t, pinnedSeeds, sampleSeeds)
	missing, completed := allValuePairs(), 0
	var mu sync.Mutex
	simtest.ParallelHosts(t)
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			t.Logf("replay: PICKET_SEED=%d go test ./agent/internal/agenttest/models -run TestChangeModel -v", seed)
			agenttest.WithFleet(t, 0, func(_ *testing.T, f *agenttest.Fleet) {
				steps := runSequence(f, drawSequence(seed))
				mu.Lock()
				defer mu.Unlock()
				for _, executed := range steps {
					for _, pair := range executed.pairs() {
						delete(missing, pair)
					}
				}
				completed++
			})
		})
	}
	t.Cleanup(func() {
		t.Logf("%d of %d sequences passed", completed, len(seeds))
		if !selected && completed == len(seeds) && len(missing) > 0 {
			t.Errorf("these pairs of values did not occur: %q", slices.Sorted(maps.Keys(missing)))
		}
	})
}

// modelSeeds returns the seeds to run, and whether they are a selection that need not cover the model: those of PICKET_SEED, or the pinned
// seeds in the gate.
func modelSeeds(t *testing.T, pinned []uint64, sample func() []uint64) (seeds []uint64, selected bool) {
	list := os.Getenv("PICKET_SEED")
	switch {
	case list != "":
		selected = true
	case longtest.Soak():
		list = fmt.Sprint("1-", soakSequences)
	case longtest.Gate():
		return pinned, true
	default:
		return sample(), false
	}
	parse := func(text string) uint64 {
		n, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			t.Fatalf("PICKET_SEED must list seeds or ranges, such as 7,100-199: %v", err)
		}
		return n
	}
	for item := range strings.SplitSeq(list, ",") {
		ends := strings.SplitN(item, "-", 2)
		for seed, last := parse(ends[0]), parse(ends[len(ends)-1]); seed <= last; seed++ {
			seeds = append(seeds, seed)
		}
	}
	return seeds, selected
}

// pinnedSeeds have rarer situations. Each fails without one of the mechanisms that the test protects.
var pinnedSeeds = []uint64{
	13,      // a file removes an account; a renamed container is rolled back
	14,      // a host loses its pod during a halt
	70,      // the ConfigMap and the template arrive separately
	17, 166, // a host joins during a bad change, and creates its pod before it has the statuses of the others
	112, 613, 1735, // prune meets a role in use, an adoption by Helm 3, and a late failure
	167,       // an installation's Secret arrives after its DaemonSet
	179,       // a client reads the status right after it has written a Secret
	206,       // a file corrects only an object that the DaemonSet uses
	276, 2603, // a Secret is reverted after a host joins or reboots
	370,  // a rollback and a correction are concurrent
	437,  // kubectl has an empty patch after a rollback
	1337, // the canary's old pod is already down
	1795, // the correction of a late failure is bad too
	2284, // Helm 3 sends no patch after a rollback
	2649, // the DaemonSet is written before a late failure
	3397, // a Secret and the DaemonSet's metadata change together
	3679, // a partition begins while a revision is tentative
	3682, // a promoted change with a new Secret fails late
	3850, // a Secret begins waves just before the last good revision is replaced

	200006, // a tainted host has an outdated revision
}

// sampleSeeds greedily adds seeds of the soak to pinnedSeeds until they have all of its combinations.
func sampleSeeds() []uint64 {
	seeds := slices.Clone(pinnedSeeds)
	ids, bySeed := map[string]int{}, make([][]int, soakSequences+1)
	for seed := uint64(1); seed <= soakSequences; seed++ {
		for _, name := range drawSequence(seed).combinations() {
			if _, known := ids[name]; !known {
				ids[name] = len(ids)
			}
			bySeed[seed] = append(bySeed[seed], ids[name])
		}
	}
	covered := make([]bool, len(ids))
	for _, seed := range seeds {
		if seed > soakSequences {
			continue
		}
		for _, id := range bySeed[seed] {
			covered[id] = true
		}
	}
	for slices.Contains(covered, false) {
		best := 0
		for seed := range bySeed {
			bySeed[seed] = slices.DeleteFunc(bySeed[seed], func(id int) bool { return covered[id] })
			if len(bySeed[seed]) > len(bySeed[best]) {
				best = seed
			}
		}
		for _, id := range bySeed[best] {
			covered[id] = true
		}
		seeds = append(seeds, uint64(best))
	}
	seeds = slices.Concat(seeds, taintedSeeds(10), stopSeeds(10))
	slices.Sort(seeds)
	return slices.Compact(seeds)
}
