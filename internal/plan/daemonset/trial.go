package daemonset

import (
	"math"
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
)

// This file collects the evidence about the watched pod, decides whether the pod has passed or was disrupted too often, and reports the
// evidence to other hosts. See "The trial of a revision" in docs/design/rollouts.md.

// recordEvidence adds the latest events of the watched pod to its record.
func (a *attempt) recordEvidence() {
	w := &a.m.Watch
	if !w.exists() {
		return
	}
	var seen trial.Pod
	for _, pod := range a.pods { // the newest is the last
		// If only the contents are new, the pod that the attempt replaces has the watched revision too.
		isReplaced := a.hasDeadline() && w.Revision == a.view.Revision && !a.isCurrent(pod)
		if !w.covers(pod) || isReplaced || pod.Terminating {
			continue
		}
		seen = trial.Pod{Ready: pod.Ready, Changed: pod.UnreadySince, Exit: a.withoutRoutine(pod).Exit}
		if pod.Ready {
			seen.Changed = pod.ReadySince
		}
		if a.isRoutineRestart(pod, seen.Changed) {
			seen.Changed = time.Time{} // each cycle ends with a loss of readiness
		}
		if a.isAfterStart(pod.Created) {
			w.Restart(a.now) // a new pod
		}
	}
	before := w.Record
	w.Record = before.Observe(seen, a.phase().ofRecord(), a.now)
	a.recordTrouble(before, seen.Exit)
}

// ofRecord returns the phase as a record distinguishes it.
func (p phase) ofRecord() trial.Phase {
	switch p {
	case phaseSoaking, phaseWatched:
		return trial.Running
	case phaseResuming:
		return trial.Resuming
	}
	return trial.Starting
}

// recordProof records that the revision is available on this host, and that the watched pod has completed its soak time.
func (a *attempt) recordProof() {
	a.awaitSolePod()
	pod, isAvailable := a.soleAvailablePod()
	if !isAvailable || a.phase() == phaseRestoring {
		return
	}
	a.m.Proven = pod.Revision
	w, soak := &a.m.Watch, a.ownWaveSpec().Soak
	if !a.watchesCurrent() || w.Record.Soaked >= soak {
		return
	}
	// This ends phaseSoaking, unless the wave has Hold.
	a.awaitSoakEnd(pod)
	end := a.soakEnd(pod)
	if a.hasPassed(end) && !a.lacksContactAfter(end) {
		w.Record.Soaked = soak
	}
}

// hasPassedTrial reports whether the watched pod has had one whole soak time without a disruption. With Hold, a user decides.
func (a *attempt) hasPassedTrial() bool {
	w, wave := a.m.Watch, a.ownWaveSpec()
	current, _ := a.view.Common.Stage.currentWave()
	if wave.Hold && current <= a.ownWave() {
		return false
	}
	return w.wasAvailable() && w.Record.Soaked >= wave.Soak
}

// countedDisruptions returns the number of the disruptions to which the limit applies.
func (a *attempt) countedDisruptions() int {
	record := a.m.Watch.Record
	if _, ok := MaxRestarts(a.view.DaemonSet); ok {
		return record.Early + record.Late
	}
	return record.Late
}

// exceedsMaxRestarts reports whether the pod of the current revision was disrupted too often before it has passed.
func (a *attempt) exceedsMaxRestarts() bool {
	limit, isSet := MaxRestarts(a.view.DaemonSet)
	// A wave with Hold may last for days, so the default does not apply to it.
	if !isSet && a.ownWaveSpec().Hold {
		return false
	}
	return a.countedDisruptions() > limit && a.isUnproven()
}

// isUnproven reports whether the watched pod has the current revision, and has not passed yet.
func (a *attempt) isUnproven() bool { return a.watchesCurrent() && !a.hasPassedTrial() }

// hasFailedTrial reports whether the record shows that the watched pod is failing, whatever its state is now.
func (a *attempt) hasFailedTrial() bool {
	isUnstable := !a.hasPassed(a.m.Watch.Record.UnstableUntil)
	return isUnstable || a.exceedsMaxRestarts()
}

// isExcused reports whether the failures of the watched pod say nothing about the revision, because the pod before it was unstable too.
func (a *attempt) isExcused() bool {
	if !a.needsWitness() {
		return a.m.Watch.Ignored
	}
	// A host whose status is missing may be a witness.
	return a.peers().hasWitness || a.peers().unknown
}

// needsWitness reports whether the old pod was unstable, and the update has a canary or a rollback. The new pod is then excused only if
// another host can show whether the revision works.
func (a *attempt) needsWitness() bool {
	isGuarded := len(a.view.Waves) > 0 || rollsBack(a.view.DaemonSet)
	return a.m.Watch.Ignored && isGuarded && a.watchesCurrent()
}

// needsNoSoak reports whether this host has passed, or is excused and a witness has passed.
func (a *attempt) needsNoSoak() bool {
	if !a.watchesCurrent() {
		return false
	}
	return a.hasPassedTrial() || a.isVouchedFor()
}

// isVouchedFor reports whether a witness has passed for this host, whose pod was unstable before.
func (a *attempt) isVouchedFor() bool {
	return a.m.Watch.Ignored && a.peers().witnessPassed
}

// trialReport returns the evidence for this host's status s.
func (a *attempt) trialReport(s *Status, heldByWave bool) (r trial.Report) {
	if a.view.DaemonSet == nil || !s.Placed {
		return r
	}
	m, hasCurrent := a.m, a.hasCurrentPod()
	hasOldPod := s.HasPod && !s.Updated
	proven := m.Proven == a.view.Revision && !hasOldPod
	r.Proven = proven && !s.Available
	r.WasDown = hasCurrent && !proven && a.inheritsFault(s)
	if a.watchesCurrent() {
		r.WasUnstable = m.Watch.Ignored
		r.Disruptions = uint8(min(a.countedDisruptions(), math.MaxUint8))
		r.Cause = m.Watch.Record.Cause
		r.Since = m.Watch.Record.First
	}
	began := a.waitingSince(hasCurrent, heldByWave)
	if began.IsZero() {
		return r
	}
	r.Since = earliest(r.Since, began)
	isHostsFault := r.WasDown && a.peers().runsElsewhere
	if a.canStillFail() && !isHostsFault {
		r.FailsAt = a.deadlineAfter(began)
	}
	return r
}

// inheritsFault reports whether a pod that is down was down before the update, or was only relabeled by it.
func (a *attempt) inheritsFault(s *Status) bool {
	isOnlyRelabeled := s.Kept && !a.m.Updating
	return a.m.Broken || isOnlyRelabeled
}

// canStillFail reports whether the attempt has not failed yet, and no pause suspends its deadline.
func (a *attempt) canStillFail() bool {
	return !a.isStuck() && !a.m.Watch.Verdict.isFailure() && !a.isPaused()
}

// waitingSince returns the start of the progress deadline that runs for a pod of the current revision that is not ready, or cannot be created.
func (a *attempt) waitingSince(hasCurrent, heldByWave bool) (began time.Time) {
	m := a.m
	switch {
	case !hasCurrent && heldByWave:
		return began // it only pulls the images
	case !hasCurrent:
		return m.Unable
	case a.hasReadyCurrentPod():
		return began
	case a.hasDeadline():
		return a.deadlineStart()
	case a.watchesCurrent() && !a.isExcused():
		return m.Watch.Record.Down
	}
	return began
}

// staysBroken reports whether the host's pod was broken before the update, still is, and cannot fail the revision. Only a user ends that.
func (s *Status) staysBroken() bool {
	isStillDown := s.Trial.WasDown && !s.Kept && !s.Available
	failsRevision := s.Stuck || !s.Trial.FailsAt.IsZero()
	return isStillDown && !failsRevision
}

// hasProof reports whether the current revision has ever been available on the host, as far as the status shows.
func (s *Status) hasProof() bool {
	isAvailableNow := s.Updated && s.Available
	return isAvailableNow || s.Trial.Proven
}

// soakEnd returns when an available pod has had a whole soak time without a disruption. A container can restart too quickly for its pod
// to become unready.
func (a *attempt) soakEnd(pod Pod) time.Time {
	if len(a.view.Waves) == 0 {
		return time.Time{}
	}
	pod = a.withoutRoutine(pod)
	began := a.availableAt(pod)
	if pod.LastRestart.After(began) && !pod.LastRestart.After(a.now) {
		began = pod.LastRestart
	}
	return began.Add(a.ownWaveSpec().Soak + a.m.Isolation.totalAt(a.now))
}
