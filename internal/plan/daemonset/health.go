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

func (h *podHealth) forgetRestoredPod() { h.Restored, h.RestoredFailed = time.Time{}, false }

func (h *podHealth) forgetFailedOldPod() { h.Needs, h.FailedBefore = "", false }

// startTime returns how long a start may take before it is a sign of trouble.
func (h *podHealth) startTime() time.Duration {
	return slowStart + max(h.Startups[0], h.Startups[1])*3/2
}

// timeStartup records how long a pod took to become ready. It ignores a pod that has run for long, whose first readiness is unknown.
func (a *attempt) timeStartup(pod Pod) {
	h := &a.m.Health
	if h.Timed == pod.UID {
		return
	}
	a.awaitAvailable(pod)
	if !a.isAvailable(pod) {
		return
	}
	h.Timed = pod.UID
	took := pod.ReadySince.Sub(latestOf(pod.Created, pod.LastRestart))
	if took < progressDeadline(a.view.DaemonSet) {
		h.Startups = [2]time.Duration{max(took, 0), h.Startups[0]}
	}
}

// isFailing reports whether a pod is unstable, or has not been ready for longer than a start takes.
func (a *attempt) isFailing(pod Pod) bool {
	if a.crashes(pod) {
		return true
	}
	return !pod.Ready && a.hasPassed(a.failingAt(pod))
}

// failingAt returns when a pod that is not ready counts as failing. A pod that starts gets more time than a pod that has worked.
func (a *attempt) failingAt(pod Pod) time.Time {
	since := pod.unavailableSince()
	isStarting := a.m.Proven != pod.Revision || a.isRoutineRestart(pod, since)
	if isStarting {
		return since.Add(a.m.Health.startTime())
	}
	return since.Add(probationTime)
}

// followHealth maintains Memory.Health.
func (a *attempt) followHealth() {
	h, live := &a.m.Health, a.livePods()
	if !a.isRollback() {
		h.forgetRestoredPod()
	}
	if a.isFuture(h.Restored) {
		h.Restored = a.now
	}
	if h.Needs != a.updateID() {
		h.forgetFailedOldPod()
	}
	if len(live) != 1 {
		return
	}
	pod := live[0]
	a.timeStartup(pod)
	a.learnHabits(pod)
	switch a.phase() {
	case phaseIdle:
		a.clearIfOutlasted(pod)
	case phaseRestored:
		a.observeRestoredPod(pod)
	}
	if a.isProtected() {
		a.followOldPod(pod)
	}
}

// clearIfOutlasted records that a pod has worked for the watch time. That includes a pod that was never watched, such as that of a new
// DaemonSet.
func (a *attempt) clearIfOutlasted(pod Pod) {
	h := &a.m.Health
	if h.Cleared == pod.Revision || !a.works(pod) {
		return
	}
	end := latestOf(pod.Created.Add(a.watchTime()), pod.ReadySince.Add(probationTime))
	a.wakeAt(end)
	if a.hasPassed(end) {
		h.Cleared = pod.Revision
	}
}

// observeRestoredPod records that the pod of a rollback fails too.
func (a *attempt) observeRestoredPod(pod Pod) {
	h := &a.m.Health
	a.wakeAt(a.restoredPodObservedUntil())
	isRestored := a.isProtected() && a.isCurrent(pod)
	if !isRestored || !a.isFailing(pod) {
		return
	}
	// It may crash at first, until the failed pod's locks or connections have expired.
	settled := h.Restored.Add(probationTime)
	a.wakeAt(settled)
	if a.hasPassed(settled) && pod.failsAfter(settled) {
		h.RestoredFailed = true
	}
}

// followOldPod records that a pod fails before the update has reached it, and forgets that when a pod works outside a turn.
func (a *attempt) followOldPod(pod Pod) {
	h, stage := &a.m.Health, a.view.Common.Stage
	a.awaitFailure(pod)
	if !a.isFailing(pod) {
		if a.isAvailable(pod) && !a.hasDeadline() {
			h.forgetFailedOldPod()
		}
		return
	}
	isRecorded := h.Needs != ""
	if isRecorded || a.isCurrent(pod) || stage.HasEnded(1) {
		return
	}
	h.Needs = a.updateID()
	h.FailedBefore = stage.Number == 0 || a.peers().newPods.all == 0
}

// isCleared reports whether the pod shows trouble that says nothing against its revision.
func (a *attempt) isCleared(pod Pod) bool {
	w := &a.m.Watch
	// The trouble began after the watch.
	if !w.covers(pod) {
		return pod.Unstable && a.m.Health.Cleared == pod.Revision
	}
	// The trouble was a blip, and is over.
	if w.Verdict != verdictDisrupted || w.awaitsSecondKill() {
		return false
	}
	return a.works(pod) && a.isBlip()
}

func (a *attempt) works(pod Pod) bool { return pod.Ready && !a.crashes(pod) }

// observesRestoredPod reports whether a rollback has created the host's pod less than a watch time ago.
func (a *attempt) observesRestoredPod() bool {
	return !a.m.Health.Restored.IsZero() && !a.hasPassed(a.restoredPodObservedUntil())
}

// restoredPodObservedUntil returns the end of phaseRestored.
func (a *attempt) restoredPodObservedUntil() time.Time { return a.m.Health.Restored.Add(a.watchTime()) }

// needsUpdate reports whether the host's old pod had failed before the first wave ended, and no pod has worked since then.
func (a *attempt) needsUpdate() bool { return a.isProtected() && a.m.Health.Needs != "" }

// healthReport returns the facts about the pod that this host's status s describes.
func (a *attempt) healthReport(s *Status, pod Pod) (facts trial.Health) {
	if !s.keepsPod() {
		return 0
	}
	add := func(fact trial.Health, holds bool) {
		if holds {
			facts |= fact
		}
	}
	h := a.m.Health
	add(trial.Cleared, a.isCleared(pod))
	if a.isProtected() {
		add(trial.Failing, a.isFailing(pod))
		add(trial.FailedBefore, h.FailedBefore)
		add(trial.Restored, facts.Has(trial.Failing) && a.phase() == phaseRestored)
		add(trial.RestoredFailed, h.RestoredFailed)
		add(trial.Routine, a.isRoutine(pod))
	}
	return facts
}
