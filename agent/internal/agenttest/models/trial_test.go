package models

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/internal/testkit/simtest"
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
	seeds, selected := modelSeeds(t, pinnedTrials, trialSample)
	var passed, noisy atomic.Int32
	simtest.ParallelHosts(t)
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			t.Logf("replay: PICKET_SEED=%d go test ./agent/internal/agenttest/models -run TestTrialModel -v", seed)
			agenttest.WithFleet(t, 0, func(_ *testing.T, f *agenttest.Fleet) {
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

// pinnedTrials have rarer situations. Each fails without one of the rules of a trial.
var pinnedTrials = []uint64{
	297,        // a changing annotation must not restart the progress deadline
	412,        // the evictions of several pods add up
	133,        // one exit begins the soak again
	2195, 3043, // a pod crashes less often than every five minutes, also across a restart of its agent
	313,       // bad samples come and go
	450,       // Prometheus answers in part at the end of the soak
	349, 1699, // the canary has only the old pod's samples, or none
	6253, 7854, // one pod of the last good revision is not ready when a bad revision is applied
	161, 248, // the cause is a missing image, or an exit code
	1906,       // a retry halts, and then recovers
	2329,       // the failed pod of a later wave is evicted again and again during the rollback
	2910,       // a write follows while a broken host is stuck with an earlier file
	3713,       // writes must not keep a broken host of a later wave in its turn
	3773,       // a host misses the last stage while it reboots
	3863, 4620, // a host that was broken before stays broken, and maxUnavailable has room
	4758,     // a reboot follows the failure
	2673,     // the window holds a retry
	232,      // an earlier file skips the waves
	221,      // an outage ends just before the progress deadline
	295,      // writes must not postpone the deadline of a canary that was broken before
	832,      // an outage begins while one of two old hosts has no agent
	1235,     // a broken pod is replaced just before its wave opens
	73, 1061, // one apply adds restart-on-config and a bad ConfigMap

	200001, // a tainted host has an outdated revision
}

func trialSample() []uint64 {
	seeds := slices.Clone(pinnedTrials)
	for seed := range uint64(50) {
		seeds = append(seeds, seed+1)
	}
	for seed := range uint64(10) {
		seeds = append(seeds, firstProtectedTrial+seed)
	}
	seeds = slices.Concat(seeds, taintedSeeds(10), stopSeeds(10))
	slices.Sort(seeds)
	return slices.Compact(seeds)
}
