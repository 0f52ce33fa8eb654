package daemonset

import (
	"os"
	goruntime "runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/picketd/picket/internal/testkit/longtest"
)

// simulated is the size of a full campaign. make host-test runs a tenth of it, and make soak ten times as many schedules.
const (
	simulated = 100_000
	simSteps  = 400
)

// seeds are the schedules to run: PICKET_SEED is one, to be read in full; PICKET_SCHEDULES is how many.
func seeds(t testing.TB) (first, count uint64) {
	number := func(name string) (uint64, bool) {
		text := os.Getenv(name)
		if text == "" {
			return 0, false
		}
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		return n, true
	}
	if seed, ok := number("PICKET_SEED"); ok {
		return seed, 1
	}
	if n, ok := number("PICKET_SCHEDULES"); ok {
		return 0, n
	}
	if os.Getenv("PICKET_SOAK") != "" {
		return 0, 10 * simulated
	}
	if testing.Short() {
		return 0, simulated / 200
	}
	if !longtest.Enabled() {
		return 0, simulated / 50
	}
	return 0, simulated / 10
}

// simTotals counts what happened in a campaign: updates of a host, those of them that ended a schedule beside dead hosts, and
// partitions during a hold and during a soak; and the schedules with overrides, their relabeled pods and their changes of labels.
type simTotals struct{ updates, outlived, outgrown, holdCuts, soakCuts, overrides, kept, regrouped atomic.Int64 }

// campaign runs schedules on all processors until one goes wrong; it returns the seed of that.
func campaign(first, count uint64, without mutant, bad func(wrong string) bool) (seed uint64, found bool, totals *simTotals) {
	defer debug.SetGCPercent(debug.SetGCPercent(1000)) // much is made, and little of it kept
	totals = new(simTotals)
	var next atomic.Int64
	var lock sync.Mutex
	var workers sync.WaitGroup
	for range goruntime.GOMAXPROCS(0) {
		workers.Go(func() {
			for n := next.Add(1) - 1; n < int64(count); n = next.Add(1) - 1 {
				wrong, s := simulate(first+uint64(n), without, simSteps, false)
				totals.updates.Add(int64(s.finished))
				totals.outlived.Add(int64(s.outlived))
				totals.outgrown.Add(int64(s.outgrown))
				totals.holdCuts.Add(int64(s.cuts.hold))
				totals.soakCuts.Add(int64(s.cuts.soak))
				totals.overrides.Add(int64(oneIf(s.variants.pods != nil)))
				totals.kept.Add(int64(s.variants.kept))
				totals.regrouped.Add(int64(s.variants.regrouped))
				if !bad(wrong) {
					continue
				}
				lock.Lock()
				if at := first + uint64(n); !found || at < seed {
					seed, found = at, true
				}
				lock.Unlock()
				next.Store(int64(count)) // those that run may still find an earlier one
			}
		})
	}
	workers.Wait()
	return seed, found, totals
}

// TestSimulatedRollouts: PICKET_SEED=n replays one schedule and prints it.
func TestSimulatedRollouts(t *testing.T) {
	first, count := seeds(t)
	seed, found, totals := campaign(first, count, intact, func(wrong string) bool { return wrong != "" })
	if found || count == 1 {
		wrong, s := simulate(max(first, seed), intact, simSteps, true)
		t.Logf("seed %d: %s\n%s", max(first, seed), wrong, strings.Join(s.trace, "\n"))
	}
	if found {
		t.Fail()
	}
	hold, soak := totals.holdCuts.Load(), totals.soakCuts.Load()
	t.Logf("%d updates of a host, %d partitions during a hold and %d during a soak in %d schedules", totals.updates.Load(), hold, soak, count)
	t.Logf("%d updates beside hosts that stayed dead, %d beside half-broken hosts", totals.outlived.Load(), totals.outgrown.Load())
	t.Logf("%d schedules with overrides: %d relabeled pods, %d changes of labels", totals.overrides.Load(), totals.kept.Load(), totals.regrouped.Load())
	if !found && count >= 1000 && min(totals.kept.Load(), totals.regrouped.Load()) < int64(count) {
		t.Error("too few schedules relabel pods or change labels")
	}
	if !found && count >= 1000 && min(totals.outlived.Load(), totals.outgrown.Load()) < int64(count/20) {
		t.Error("too few schedules end with dead or half-broken hosts")
	}
	if !found && count >= 1000 && min(hold, soak) < int64(count/100) {
		t.Error("too few schedules partition the network during a hold or a soak")
	}
}

// A clause of the rule is needed when some schedule breaks the promise without it.
func TestMutantsOfTheRule(t *testing.T) {
	longtest.SkipUnlessSoak(t)
	for _, m := range mutants {
		if slices.Contains([]mutant{noLift, noShut, noLost, noAhead, noConfirm, noRemember, noKeptLost, noInherit}, m) {
			continue // one schedule in tens of thousands, or none: its scenario has to do
		}
		t.Run(string(m), func(t *testing.T) {
			seed, found, _ := campaign(0, simulated, m, func(wrong string) bool {
				if m == noKeptGate {
					return strings.Contains(wrong, "not released")
				}
				return wrong != "" && strings.HasPrefix(wrong, unfinished) == slices.Contains(stallMutants, m)
			})
			if !found {
				t.Fatal("it survives")
			}
			wrong, s := simulate(seed, m, simSteps, true)
			t.Logf("caught by seed %d: %s", seed, wrong)
			if os.Getenv("PICKET_SEED") != "" {
				t.Log(strings.Join(s.trace, "\n"))
			}
		})
	}
}
