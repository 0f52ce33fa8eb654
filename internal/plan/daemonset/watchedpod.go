package daemonset

import (
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
)

// This file decides whether a pod that has been available was disrupted, has failed or has recovered. In all functions, pod is zero if the
// host has no live pod.

// recoveryTime is how long a failed pod has to stay ready. Pod.Unstable alone is not enough, because a recreated pod starts as stable.
const recoveryTime = 2 * time.Minute

// judge sets the verdict about the watched pod.
func (a *attempt) judge(pod Pod) {
	w := &a.m.Watch
	// An excuse that comes late does not end a halt.
	if w.Verdict.Halts() {
		a.judgePod(pod)
	} else {
		a.judgeUnlessExcused(pod)
	}
	if w.Verdict.isFailure() && a.watchesCurrent() {
		a.judgeUpdate(pod)
	}
}

func (a *attempt) judgeUnlessExcused(pod Pod) {
	a.awaitWitness()
	if a.isExcused() {
		a.m.Watch.setVerdict(verdictNone, a.now)
		return
	}
	a.judgePod(pod)
}

// judgePod chooses between verdictNone, verdictDisrupted and verdictFailing.
func (a *attempt) judgePod(pod Pod) {
	w := &a.m.Watch
	if w.Verdict.isFailure() {
		a.judgeRecovery(pod)
		return
	}
	a.judgeRecord()
	if w.Verdict.isFailure() {
		return
	}
	switch a.phase() {
	case phaseSoaking, phaseWatched:
		a.judgeStartedPod(pod)
	case phaseResuming:
		a.judgeResumingPod(pod)
	}
}

// judgeRecord fails the pod for its recorded disruptions, whatever its state is now.
func (a *attempt) judgeRecord() {
	w := &a.m.Watch
	// The pod is unstable by its record, or has exceeded max-restarts.
	a.wakeAt(w.Record.UnstableUntil)
	if a.hasFailedTrial() {
		a.failUnlessBlip()
	}
	if w.Verdict.isFailure() {
		return
	}
	if a.isKilledRepeatedly() {
		a.wakeAt(a.killsCountUntil())
		w.setVerdict(verdictFailing, a.now)
		return
	}
	// The pod has not been ready for the progress deadline.
	if w.Record.Down.IsZero() {
		return
	}
	end := a.deadlineAfter(w.Record.Down)
	a.wakeAt(end)
	if a.hasPassed(end) {
		w.setVerdict(verdictFailing, a.now)
	}
}

// judgeStartedPod judges a pod that has not failed by its present state.
func (a *attempt) judgeStartedPod(pod Pod) {
	w := &a.m.Watch
	// A single disruption stops counting after trial.RepeatTime.
	last := pod.lastDisruption()
	wasDisrupted := last.After(w.Started)
	if wasDisrupted && pod.isSteady() {
		a.wakeAt(last.Add(trial.RepeatTime))
		wasDisrupted = !a.hasPassed(last.Add(trial.RepeatTime))
	}
	if pod.Ready && !wasDisrupted && !w.awaitsSecondKill() {
		w.setVerdict(verdictNone, a.now)
		return
	}
	if pod.Unstable || (pod.Unhealthy && a.isUnproven()) {
		a.failUnlessBlip()
	}
	// The watch lasts long enough to see a second disruption.
	if w.Verdict == verdictNone {
		w.setVerdict(verdictDisrupted, a.now)
		w.extendTo(a.now.Add(trial.RepeatTime))
	}
}

// judgeResumingPod fails a pod that is still down or crashing at the end of the progress deadline.
func (a *attempt) judgeResumingPod(pod Pod) {
	w := &a.m.Watch
	end := a.deadlineAfter(w.Since)
	if !a.hasPassed(end) {
		a.wakeAt(end)
		return
	}
	if !pod.isSteady() && pod.failsAfter(end) {
		w.setVerdict(verdictFailing, a.now)
	}
}

// judgeRecovery clears the verdict about a failed pod that has worked for recoveryTime.
func (a *attempt) judgeRecovery(pod Pod) {
	w := &a.m.Watch
	if a.phase() == phaseResuming || !pod.isSteady() {
		return
	}
	// A pod that has exceeded max-restarts recovers only by completing a soak time, see hasPassedTrial.
	if a.hasFailedTrial() {
		a.wakeAt(w.Record.UnstableUntil)
		return
	}
	last := pod.lastDisruption()
	if !a.hasPassed(last.Add(recoveryTime)) {
		a.wakeAt(last.Add(recoveryTime))
		return
	}
	if a.isKilledRepeatedly() {
		a.wakeAt(a.killsCountUntil())
		return
	}
	w.setVerdict(verdictNone, a.now)
	w.Started = a.now
	w.Trouble = trouble{}
	w.extendTo(last.Add(trial.RepeatTime))
}

// failUnlessBlip fails a pod that was disrupted repeatedly. A blip has to last for that.
func (a *attempt) failUnlessBlip() {
	a.awaitEndOfBlip()
	if !a.isBlip() {
		a.m.Watch.setVerdict(verdictFailing, a.now)
	}
}

// lastDisruption returns when the pod last restarted or changed its readiness.
func (pod Pod) lastDisruption() time.Time {
	if pod.Ready {
		return latestOf(pod.ReadySince, pod.LastRestart)
	}
	return latestOf(pod.unavailableSince(), pod.LastRestart)
}

// isSteady reports whether the pod is ready and stable.
func (pod Pod) isSteady() bool { return pod.Ready && !pod.Unstable }

// failsAfter reports whether the pod is not ready, or was disrupted after t.
func (pod Pod) failsAfter(t time.Time) bool { return !pod.Ready || pod.lastDisruption().After(t) }
