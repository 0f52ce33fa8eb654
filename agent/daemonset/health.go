package daemonset

import (
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
)

// This file follows the host's pod outside the trial of a revision: before the update reaches it, after a rollback, and after its watch.
// See "Checking the verdict" in docs/design/rollouts.md.

// podHealth is the memory from which a host derives its trial.Health.
type podHealth struct {
	// Cleared is the revision of the host's pod if it has outlasted its watch here.
	Cleared string `json:",omitempty"`
	// Startups are how long the last two pods took to become ready, so one of them predates a failed update. Timed is the UID of the last.
	Startups [2]time.Duration `json:",omitzero"`
	Timed    string           `json:",omitempty"`
	Habits   habits           `json:",omitzero"`
	// Restored is when the current rollback created the host's pod; zero if it did not. RestoredFailed: that pod has failed in its watch.
	Restored       time.Time `json:",omitzero"`
	RestoredFailed bool      `json:",omitempty"`
	// Needs identifies the update during or before whose first wave the old pod has failed. FailedBefore: that update had reached no host.
	Needs        string `json:",omitempty"`
	FailedBefore bool   `json:",omitempty"`
}

// startTime returns how long a start may take before it is a sign of trouble.
func (h podHealth) startTime() time.Duration {
	return slowStart + max(h.Startups[0], h.Startups[1])*3/2
}

// timeStartup records how long a pod took to become ready. It ignores a pod that has run for long, whose first readiness is unknown.
func (a *attempt) timeStartup(pod Pod) {
	h := &a.m.Health
	if h.Timed == pod.UID || !a.isAvailable(pod) {
		return
	}
	h.Timed = pod.UID
	if took := pod.ReadySince.Sub(latestOf(pod.Created, pod.LastRestart)); took < progressDeadline(a.view.DaemonSet) {
		h.Startups = [2]time.Duration{max(took, 0), h.Startups[0]}
	}
}

// isFailing reports whether a pod is unstable, or has not been ready for longer than a start takes.
func (a *attempt) isFailing(pod Pod) bool {
	if a.crashes(pod) {
		return true
	}
	patience := probationTime
	if a.m.Proven != pod.Revision || a.isRoutineRestart(pod, pod.unavailableSince()) {
		patience = a.m.Health.startTime()
	}
	return !pod.Ready && a.hasPassed(pod.unavailableSince().Add(patience))
}

// followHealth maintains Memory.Health.
func (a *attempt) followHealth() {
	h, live := &a.m.Health, a.livePods()
	if !a.isRollback() {
		h.Restored, h.RestoredFailed = time.Time{}, false
	}
	if a.isFuture(h.Restored) {
		h.Restored = a.now
	}
	if h.Needs != a.updateID() {
		h.Needs, h.FailedBefore = "", false
	}
	if a.view.Common.Level < reviewLevel || len(live) != 1 {
		return
	}
	pod := live[0]
	a.timeStartup(pod)
	a.learnHabits(pod)
	if h.Cleared != pod.Revision && a.hasOutlastedWatch(pod) {
		h.Cleared = pod.Revision
	}
	switch {
	case !a.checksVerdict():
	case a.isFailing(pod):
		a.recordFailing(pod)
	case h.Needs != "" && a.isAvailable(pod) && !a.hasDeadline():
		h.Needs, h.FailedBefore = "", false
	}
}

// hasOutlastedWatch also applies to a pod that was never watched, such as that of a new DaemonSet.
func (a *attempt) hasOutlastedWatch(pod Pod) bool {
	end := latestOf(pod.Created.Add(a.watchTime()), pod.ReadySince.Add(probationTime))
	return a.phase() == phaseIdle && a.works(pod) && a.hasPassed(end)
}

// isCleared reports whether the pod shows trouble that says nothing against its revision.
func (a *attempt) isCleared(pod Pod) bool {
	switch w := &a.m.Watch; {
	case !w.covers(pod):
		return pod.Unstable && a.m.Health.Cleared == pod.Revision
	case w.Verdict != verdictDisrupted, w.awaitsSecondKill():
		return false
	}
	return a.works(pod) && a.isBlip()
}

func (a *attempt) works(pod Pod) bool { return pod.Ready && !a.crashes(pod) }

func (a *attempt) recordFailing(pod Pod) {
	switch h, stage := &a.m.Health, a.view.Common.Stage; {
	case a.isCurrent(pod):
		settled := h.Restored.Add(probationTime) // it may crash at first, until the failed pod's locks or connections have expired
		if a.phase() == phaseRestored && a.hasPassed(settled) && pod.failsAfter(settled) {
			h.RestoredFailed = true
		}
	case h.Needs == "" && !stage.HasEnded(1):
		h.Needs, h.FailedBefore = a.updateID(), stage.Number == 0 || a.peers().newPods.all == 0
	}
}

// watchesRestored reports whether a rollback has created the host's pod less than a watch time ago.
func (a *attempt) watchesRestored() bool {
	since := a.m.Health.Restored
	return !since.IsZero() && !a.hasPassed(since.Add(a.watchTime()))
}

// needsUpdate reports whether the host's old pod had failed before the first wave ended, and no pod has worked since then.
func (a *attempt) needsUpdate() bool { return a.checksVerdict() && a.m.Health.Needs != "" }

// healthReport returns the facts about the pod that this host's status s describes.
func (a *attempt) healthReport(s *Status, pod Pod) (facts trial.Health) {
	if a.view.Common.Level < reviewLevel || !s.keepsPod() {
		return 0
	}
	add := func(fact trial.Health, holds bool) {
		if holds {
			facts |= fact
		}
	}
	h := a.m.Health
	add(trial.Cleared, a.isCleared(pod))
	if a.checksVerdict() {
		add(trial.Failing, a.isFailing(pod))
		add(trial.FailedBefore, h.FailedBefore)
		add(trial.Restored, facts.Has(trial.Failing) && a.phase() == phaseRestored)
		add(trial.RestoredFailed, h.RestoredFailed)
		add(trial.Routine, a.isRoutine(pod))
	}
	return facts
}
