package daemonset

import (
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
	// Began is the first of the latest series of disruptions, which are less than repeatTime apart. HasExit: not all of them are losses of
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
	if !a.checksVerdict() || r.Late == 0 {
		return
	}
	if t.Began.IsZero() || r.Last.Sub(before.Last) >= repeatTime {
		t.Began, t.HasExit = r.Last, false
	}
	t.HasExit = t.HasExit || r.Cause.Reason != trial.NotReady
	if !exit.IsKill() || a.m.Health.Habits.Killed || !a.isAfterStart(exit.At) {
		return
	}
	t.LastKill = exit.At
	if t.FirstKill.IsZero() {
		t.FirstKill, w.Until = exit.At, w.Until.Add(a.watchTime())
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

// isKilledRepeatedly stays true for twice the time between the kills, so that the verdict does not flap.
func (a *attempt) isKilledRepeatedly() bool {
	t := a.m.Watch.Trouble
	span := t.LastKill.Sub(t.FirstKill)
	return span >= lastingTime && !a.hasPassed(t.LastKill.Add(2*min(span, a.watchTime())))
}

// isBlip reports whether the update is complete, and the disruptions of the pod are too short or too local to fail it.
func (a *attempt) isBlip() bool {
	if !a.checksVerdict() || a.watchesCurrent() && a.isIncomplete() {
		return false
	}
	t, r := a.m.Watch.Trouble, a.m.Watch.Record
	if t.Began.IsZero() {
		return true
	}
	span := r.Last.Sub(t.Began)
	switch {
	case r.Down.IsZero():
	case r.Cause.Reason == trial.NotReady && a.hasPassed(r.Down.Add(lastingTime)):
		return false
	case t.HasExit && span >= crashLoopTime && a.hasPassed(t.Began.Add(lastingTime)):
		return false
	}
	return span < lastingTime || !t.HasExit && a.peers().newPods.disrupted == 0
}
