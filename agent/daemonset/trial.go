package daemonset

import (
	"math"
	"slices"
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
)

// This file collects the evidence about the watched pod, decides whether the pod has passed or was disrupted too often, and reports the
// evidence to other hosts. See "The trial of a revision" in docs/design/rollouts.md.

// reportLevel is fleetlevel.Level9, from which a status has a trial.Report.
const reportLevel = 9

// recordEvidence adds the latest events of the watched pod to its record.
func (a *attempt) recordEvidence() {
	w := &a.m.Watch
	if !w.exists() {
		return
	}
	var seen trial.Pod
	for _, pod := range a.pods { // the newest is the last
		replaced := a.hasDeadline() && w.Revision == a.view.Revision && !a.isCurrent(pod)
		if pod.Revision != w.Revision || replaced || pod.Terminating {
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
	case phaseIdle, phaseReplacing, phaseStarting, phaseRestoring, phaseRestored:
	}
	return trial.Starting
}

// recordProof records that the revision is available on this host, and that the watched pod has completed its soak time.
func (a *attempt) recordProof() {
	pod, alone := a.soleAvailablePod()
	if !alone || a.m.Cutoff.isRestoring() {
		return
	}
	a.m.Proven = pod.Revision
	w, soak := &a.m.Watch, a.ownWaveSpec().Soak
	if a.watchesCurrent() && w.Record.Soaked < soak && a.hasSoaked(pod) {
		w.Record.Soaked = soak
	}
}

func (a *attempt) hasSoaked(pod Pod) bool {
	end := a.soakEnd(pod)
	return a.hasPassed(end) && !a.awaitsContactAfter(end)
}

// hasPassedTrial reports whether the watched pod has had one whole soak time without a disruption. With Hold, a user decides.
func (a *attempt) hasPassedTrial() bool {
	w, wave := a.m.Watch, a.ownWaveSpec()
	if current, _ := a.view.Common.Stage.currentWave(); wave.Hold && current <= a.ownWave() {
		return false
	}
	return w.wasAvailable() && w.Record.Soaked >= wave.Soak
}

// countedDisruptions returns the number of the disruptions to which the limit applies.
func (a *attempt) countedDisruptions() int {
	record := a.m.Watch.Record
	if _, set := MaxRestarts(a.view.DaemonSet); set {
		return record.Early + record.Late
	}
	return record.Late
}

// exceedsMaxRestarts reports whether the pod of the current revision was disrupted too often before it has passed.
func (a *attempt) exceedsMaxRestarts() bool {
	limit, set := MaxRestarts(a.view.DaemonSet)
	applies := set || !a.ownWaveSpec().Hold
	return applies && a.countedDisruptions() > limit && a.isUnproven()
}

// isUnproven reports whether the watched pod has the current revision, and has not passed yet.
func (a *attempt) isUnproven() bool { return a.watchesCurrent() && !a.hasPassedTrial() }

// hasFailedTrial reports whether the record shows that the watched pod is failing, whatever its state is now.
func (a *attempt) hasFailedTrial() bool {
	return !a.hasPassed(a.m.Watch.Record.UnstableUntil) || a.exceedsMaxRestarts()
}

// isExcused reports whether the failures of the watched pod say nothing about the revision, because the pod before it was unstable too. If
// the update has a canary or a rollback, that requires another host that can show whether the revision works.
func (a *attempt) isExcused() bool {
	switch {
	case !a.m.Watch.Ignored:
		return false
	case len(a.view.Waves) == 0 && !rollsBack(a.view.DaemonSet), !a.watchesCurrent():
		return true
	}
	return a.peers().hasWitness || a.awaitsStatuses()
}

// needsNoSoak reports whether this host has passed, or is excused and a witness has passed.
func (a *attempt) needsNoSoak() bool {
	return a.watchesCurrent() && (a.hasPassedTrial() || a.isVouchedFor())
}

// isVouchedFor reports whether a witness has passed for this host, whose pod was unstable before.
func (a *attempt) isVouchedFor() bool {
	return a.m.Watch.Ignored && a.peers().witnessPassed
}

// trialReport returns the evidence for this host's status s.
func (a *attempt) trialReport(s *Status, heldByWave bool) (r trial.Report) {
	if a.view.Common.Level < reportLevel || a.view.DaemonSet == nil || !s.Placed {
		return r
	}
	m, hasCurrent := a.m, a.hasCurrentPod()
	proven := m.Proven == a.view.Revision && (s.Updated || !s.HasPod)
	r.Proven = proven && !s.Available
	r.WasDown = hasCurrent && !proven && a.inheritsFault(s)
	if a.watchesCurrent() {
		r.WasUnstable = m.Watch.Ignored
		r.Disruptions, r.Cause = uint8(min(a.countedDisruptions(), math.MaxUint8)), m.Watch.Record.Cause
		r.Since = m.Watch.Record.First
	}
	if began := a.waitingSince(hasCurrent, heldByWave); !began.IsZero() {
		r.Since = earliest(r.Since, began)
		isHostsFault := r.WasDown && a.peers().runsElsewhere
		if a.canStillFail() && !isHostsFault {
			r.FailsAt = began.Add(progressDeadline(a.view.DaemonSet))
		}
	}
	return r
}

// inheritsFault reports whether a pod that is down was down before the update, or was only relabeled by it.
func (a *attempt) inheritsFault(s *Status) bool { return a.m.Broken || s.Kept && !a.m.Updating }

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
	case slices.ContainsFunc(a.pods, func(pod Pod) bool { return pod.Ready && a.isCurrent(pod) }):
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
	return s.Trial.WasDown && !s.Kept && !s.Available && !s.Stuck && s.Trial.FailsAt.IsZero()
}

// hasProof reports whether the current revision has ever been available on the host, as far as the status shows.
func (s *Status) hasProof() bool { return s.Updated && s.Available || s.Trial.Proven }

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
