package agent

import (
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/internal/longtest"
	"github.com/picketd/picket/internal/simtest"
)

// TestTrialModel tests that every update ends with the right verdict and its cause, whatever the daemon does. See
// docs/design/testing.md. Its files are:
//
//	trial_draw_test.go     draws a sequence from a seed
//	trial_daemon_test.go   the daemon, which follows its timeline, and the record of what it did
//	trial_events_test.go   the hosts and Prometheus, and what happens to them
//	trial_user_test.go     what the user writes and reads
//	trial_steps_test.go    how the user follows an update, and reacts to its end
//	trial_checks_test.go   the invariants
func TestTrialModel(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	seeds, selected := modelSeeds(t, trialSample)
	var passed, noisy atomic.Int32
	simtest.ParallelHosts(t)
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			t.Logf("replay: PICKET_SEED=%d go test ./agent -run TestTrialModel -v", seed)
			withNewFleet(t, fleetlevel.Known, func(_ *testing.T, f *testFleet) {
				if runTrials(f, drawTrialSequence(seed)).hadGoodRevisionWithNoise() {
					noisy.Add(1)
				}
				passed.Add(1)
			})
		})
	}
	t.Cleanup(func() {
		t.Logf("%d of %d sequences passed; %d had a good revision with noise", passed.Load(), len(seeds), noisy.Load())
		if !selected && int(passed.Load()) == len(seeds) && 3*noisy.Load() < passed.Load() {
			t.Error("less than a third of the sequences had a good revision with noise")
		}
	})
}

func trialSample() (seeds []uint64) {
	for seed := range uint64(60) {
		seeds = append(seeds, seed+1)
	}
	return seeds
}
