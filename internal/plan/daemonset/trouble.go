package daemonset

import (
	"slices"
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
)

// This file tells lasting or repeated trouble of a protected pod from a blip. A rollback of a complete update restarts every pod, and may
// bring back a password that is revoked by now.

const (
	// lastingTime is how long trouble has to span.
	lastingTime = time.Minute
	// crashLoopTime is how long a pod has to crash before the wait for its next restart counts as trouble. That wait doubles each time, so
	// it would make an outage of 30 seconds last a minute.
	crashLoopTime = 45 * time.Second
)

// trouble summarizes the disruptions of the watched pod after its start.
type trouble struct {
	// Began is the first of the latest series of disruptions, which are less than trial.RepeatTime apart. HasExit: not all of them are losses of
	// readiness.
	Began   time.Time `json:",omitzero"`
	HasExit bool      `json:",omitempty"`
	// FirstKill and LastKill are when a container was killed for its memory or liveness.
	FirstKill, LastKill time.Time `json:",omitzero"`
}

// recordTrouble adds the events by which the record differs from its state before. The first kill extends the watch, because a leak needs
// as long again.
func (a *attempt) recordTrouble(before trial.Record, exit trial.Exit) {
	w := &a.m.Watch
	t, r := &w.Trouble, w.Record
	if a.isFuture(t.Began, t.LastKill) {
		*t = trouble{}
	}
	if !a.isProtected() || r.Late == 0 {
		return
	}
	beginsSeries := t.Began.IsZero() || r.Last.Sub(before.Last) >= trial.RepeatTime
	if beginsSeries {
		t.Began, t.HasExit = r.Last, false
	}
	if r.Cause.Reason != trial.NotReady {
		t.HasExit = true
	}
	isUnusualKill := exit.IsKill() && !a.m.Health.Habits.Killed
	if !isUnusualKill || !a.isAfterStart(exit.At) {
		return
	}
	t.LastKill = exit.At
	if t.FirstKill.IsZero() {
		t.FirstKill = exit.At
		w.Until = w.Until.Add(a.watchTime())
	}
}

// isAfterStart reports whether the watched pod had started at a past time.
func (a *attempt) isAfterStart(t time.Time) bool {
	w := &a.m.Watch
	return w.hasStarted() && t.After(w.Started) && !a.isFuture(t)
}

// awaitsSecondKill reports whether the watch was extended for a kill. The pod counts as disrupted meanwhile, so that doors keep what a
// rollback needs.
func (w *watch) awaitsSecondKill() bool { return !w.Trouble.FirstKill.IsZero() }

// isKilledRepeatedly reports whether the kills of the pod span lastingTime, and still count.
func (a *attempt) isKilledRepeatedly() bool {
	return a.m.Watch.Trouble.killSpan() >= lastingTime && !a.hasPassed(a.killsCountUntil())
}

func (t *trouble) killSpan() time.Duration { return t.LastKill.Sub(t.FirstKill) }

// killsCountUntil lets the kills count for twice the time between them, so that the verdict does not flap.
func (a *attempt) killsCountUntil() time.Time {
	t := &a.m.Watch.Trouble
	return t.LastKill.Add(2 * min(t.killSpan(), a.watchTime()))
}

// toleratesBlips reports whether the DaemonSet is protected, and the update to the watched pod's revision is complete or was superseded.
func (a *attempt) toleratesBlips() bool {
	if !a.isProtected() {
		return false
	}
	return !a.watchesCurrent() || !a.isIncomplete()
}

// isBlip reports whether the update is complete, and the disruptions of the pod are too short or too local to fail it.
func (a *attempt) isBlip() bool {
	if !a.toleratesBlips() {
		return false
	}
	w := &a.m.Watch
	if w.Trouble.Began.IsZero() {
		return true
	}
	// The pod has stayed down.
	if slices.ContainsFunc(w.blipLimits(), a.hasPassed) {
		return false
	}
	if w.troubleSpan() < lastingTime {
		return true
	}
	// Losses of readiness on one host alone have a local cause.
	return !w.Trouble.HasExit && a.peers().newPods.disrupted == 0
}

// awaitEndOfBlip requests a plan for when a pod that stays down is no blip any more.
func (a *attempt) awaitEndOfBlip() {
	if !a.toleratesBlips() {
		return
	}
	for _, limit := range a.m.Watch.blipLimits() {
		a.wakeAt(limit)
	}
}

// troubleSpan returns the time from the first to the last disruption of the latest series.
func (w *watch) troubleSpan() time.Duration { return w.Record.Last.Sub(w.Trouble.Began) }

// blipLimits returns the times from which a pod that is down now has lasting trouble.
func (w *watch) blipLimits() (limits []time.Time) {
	t, r := &w.Trouble, &w.Record
	if t.Began.IsZero() || r.Down.IsZero() {
		return nil
	}
	// It runs, and is not ready.
	if r.Cause.Reason == trial.NotReady {
		limits = append(limits, r.Down.Add(lastingTime))
	}
	// It waits for the next restart of a crash loop.
	if t.HasExit && w.troubleSpan() >= crashLoopTime {
		limits = append(limits, t.Began.Add(lastingTime))
	}
	return limits
}
