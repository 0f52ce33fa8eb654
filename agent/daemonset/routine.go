package daemonset

import (
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
)

// This file keeps what a protected daemon did regularly before a change from counting against that change.

// habits are what the pod before the watched pod did, although no update was the cause.
type habits struct {
	// Cycle is how long it ran before it exited with code 0; zero if it did not do that regularly.
	Cycle time.Duration `json:",omitempty"`
	// Killed: it was killed for its memory or liveness.
	Killed bool `json:",omitempty"`
}

// habitsOf returns the habits of a pod. A pod that is watched or young has only those that it has inherited.
func (a *attempt) habitsOf(pod Pod) (h habits) {
	switch {
	case !a.checksVerdict():
	case a.m.Watch.covers(pod), pod.Restarts < 2 && a.m.Health.Cleared != pod.Revision:
		h = a.m.Health.Habits
	case pod.Restarts < 2:
	case pod.Exit.IsKill():
		h.Killed = a.now.Sub(pod.Exit.At) < 2*a.watchTime()
	case pod.Exit.CleanRun() >= probationTime:
		h.Cycle = pod.Exit.CleanRun()
	}
	return h
}

// isRoutine reports whether the pod's last exit is a habit. A daemon that ends much sooner than before may only have printed its usage.
func (a *attempt) isRoutine(pod Pod) bool {
	cycle := a.habitsOf(pod).Cycle
	return cycle > 0 && pod.Exit.CleanRun() >= cycle/2
}

// withoutRoutine returns the watched pod as if only the disruptions in its record had happened.
func (a *attempt) withoutRoutine(pod Pod) Pod {
	if w := &a.m.Watch; w.covers(pod) && a.isRoutine(pod) {
		pod.Unstable, pod.Exit = false, trial.Exit{}
		pod.LastRestart, pod.UnreadySince, pod.ReadySince = w.Record.Last, w.Record.Last, latestOf(w.Started, w.Record.Last)
		pod.Ready = pod.Ready || !w.Verdict.isFailure()
	}
	return pod
}
