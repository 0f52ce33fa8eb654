package daemonset

import (
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
)

// This file keeps what a protected daemon did regularly before a change from counting against that change.

// habits are what the host's pods do although no update is the cause. They outlast an outage and a rollback.
type habits struct {
	// Cycle is how long the daemon runs before it exits with code 0; zero if it does not do that regularly.
	Cycle time.Duration `json:",omitempty"`
	// Killed: it gets killed for its memory or liveness.
	Killed bool `json:",omitempty"`
}

// learnHabits records the habits of a pod that is not on trial, and forgets those that it no longer shows.
func (a *attempt) learnHabits(pod Pod) {
	h := &a.m.Health.Habits
	switch {
	case !a.isProtected():
		*h = habits{}
	case a.m.Watch.covers(pod): // what it does may be a fault of its revision
	case pod.Ready && a.now.Sub(pod.lastDisruption()) > 2*max(h.Cycle, a.watchTime()): // it has run quietly for long
		*h = habits{}
	case pod.Restarts < 2, a.isRoutine(pod): // it shows no new habit
	case pod.Exit.IsKill():
		h.Killed = true
	case pod.Exit.CleanRun() >= probationTime:
		h.Cycle = pod.Exit.CleanRun()
	}
}

// isRoutine reports whether the pod's last exit is a habit. A daemon that ends much sooner than before may only have printed its usage.
func (a *attempt) isRoutine(pod Pod) bool {
	cycle := a.m.Health.Habits.Cycle
	return cycle > 0 && pod.Exit.CleanRun() >= cycle/2
}

// isRoutineRestart reports whether a routine exit explains the readiness of the pod at some time.
func (a *attempt) isRoutineRestart(pod Pod, at time.Time) bool {
	return a.isRoutine(pod) && at.Sub(pod.Exit.At).Abs() < a.m.Health.startTime()
}

// crashes reports whether the pod is unstable, other than by its routine.
func (a *attempt) crashes(pod Pod) bool { return pod.Unstable && !a.isRoutine(pod) }

// withoutRoutine returns the watched pod as if only the disruptions in its record had happened.
func (a *attempt) withoutRoutine(pod Pod) Pod {
	w := &a.m.Watch
	if !w.covers(pod) || !a.isRoutine(pod) {
		return pod
	}
	// A routine restart is no downtime, but it is no recovery from a failure either.
	if a.isRoutineRestart(pod, a.now) && !w.Verdict.isFailure() {
		pod.Ready = true
	}
	pod.Unstable, pod.Exit = false, trial.Exit{}
	pod.LastRestart, pod.UnreadySince = w.Record.Last, w.Record.Last
	pod.ReadySince = latestOf(w.Started, w.Record.Last)
	return pod
}
