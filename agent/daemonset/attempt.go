package daemonset

import (
	"slices"
	"time"
)

// attempt is one revision with its contents on this host, from the end of the old pod to the end of the new pod's watch. Only it writes the
// fields of Memory that describe this. The planner reports events to it, and asks for its verdict. This file has the phases and the events;
// "The phases of an attempt" in docs/design/rollouts.md has their table.
type attempt struct {
	*situation
	m     *Memory
	peers func() *peerSummary
}

// phase is the part of an attempt that a host is in. It is derived, not saved.
type phase uint8

const (
	phaseIdle      phase = iota // no pod can fail a revision
	phaseReplacing              // the new pod does not exist yet
	phaseStarting               // the new pod has never been available; the progress deadline runs
	phaseSoaking                // it has to complete the soak time of its wave without a disruption
	phaseWatched                // it has passed, and can still fail late
	phaseResuming               // it starts again after a reboot or a deletion; exits do not count
	phaseRestoring              // a canary without contact has returned to its previous pod
	phaseRestored               // a rollback has created the pod; it is watched, but fails no revision
)

func (a *attempt) phase() phase {
	switch w := &a.m.Watch; {
	case a.m.Cutoff.isRestoring():
		return phaseRestoring
	case !w.exists() && a.watchesRestored():
		return phaseRestored
	case !a.hasDeadline() && !w.exists():
		return phaseIdle
	case !w.wasAvailable() && !a.hasCurrentPod():
		return phaseReplacing
	case !w.wasAvailable():
		return phaseStarting
	case !w.hasStarted():
		return phaseResuming
	case !a.hasPassedTrial():
		return phaseSoaking
	}
	return phaseWatched
}

// onPlan is the event of each plan: time has passed, or a pod, a peer or the DaemonSet has changed. onObserved completes it. previous
// returns the revision that a canary without contact restores.
func (a *attempt) onPlan(previous func() string) {
	a.completeEarlierMemory()
	a.followRestart()
	a.recordEvidence()
	a.followVersion()
	a.followCutoff(previous)
	a.settleTurn()
}

// onObserved draws the conclusions from what onPlan has recorded.
func (a *attempt) onObserved() {
	a.followOutage()
	a.checkDeadline()
	if a.m.Stuck && !a.placement.ShouldRun {
		a.onTurnOver() // a misscheduled pod fails no revision, so nothing else would end the turn
	}
	a.recordProof()
	a.updateWatch()
	a.followHealth()
}

// onReplace begins an attempt, because the host replaces its pod. isEarly: the host's wave is next, but the pod has not recovered.
func (a *attempt) onReplace(old Pod, available, isEarly bool) {
	m, isFirst := a.m, !a.hasDeadline()
	a.watchSuccessor(old)
	ran := available || isFirst && m.Updating // in the host's turn, a pod that has just become ready does not count as available yet
	m.Anew = m.Anew || !ran && isEarly
	m.Broken = !ran && (isFirst || m.Broken)
	m.OnlyConfig = old.Revision == a.view.Revision && (ran || m.OnlyConfig)
	m.Proven, m.Health.Cleared = "", ""
	m.Health.Restored, m.Health.RestoredFailed = time.Time{}, false
	a.resetOutage(available && !a.crashes(old))
	a.beginDeadline()
}

// onCreate is the creation of a pod of the current revision. If other hosts wait for the pod, that begins an attempt. With OnDelete it does
// not, so that a user who deletes pods one by one is not overruled. isFirstPod: the update has placed the DaemonSet on this host.
func (a *attempt) onCreate(isAwaited, isFirstPod bool) {
	if h := &a.m.Health; a.restoresPod() && h.Restored.IsZero() {
		h.Restored = a.now
	}
	if isAwaited && !a.hasDeadline() && !isOnDelete(a.view.DaemonSet) {
		a.beginDeadline()
		a.m.Broken = !isFirstPod
	}
	a.watchCreated()
}

// restoresPod reports whether a rollback replaces this host's pod, and its result is checked.
func (a *attempt) restoresPod() bool { return a.isRollback() && a.hasDeadline() && a.checksVerdict() }

// onFound begins the attempt for a pod that the host created before it knew of the update, as a host does that has just joined. Otherwise
// that pod could use up maxUnavailable, and the update would neither continue nor fail.
func (a *attempt) onFound(pod Pod) {
	switch {
	case !a.isAvailable(pod) && !a.peers().runsElsewhere:
		a.onCreate(true, false)
		a.checkDeadline()
	case a.now.Sub(pod.Created) < probationTime: // it can still fail late
		a.beginWatch(false, false)
		a.updateWatch()
	}
}

// onTurnOver ends the host's turn and the progress deadline. The watch continues.
func (a *attempt) onTurnOver() { *a.m = a.m.afterTurn() }

// onWithheld ends the attempt, because the host may not create its first pod yet.
func (a *attempt) onWithheld() {
	a.onTurnOver()
	a.m.Watch = watch{}
}

// settleTurn ends the host's turn when one available pod is left or no pod is wanted. A crash within probationTime belongs to the turn.
func (a *attempt) settleTurn() {
	m := a.m
	switch pod, alone := a.soleAvailablePod(); {
	case m.Cutoff.isRestoring():
	case !a.placement.ShouldRun && len(a.pods) == 0:
		a.onTurnOver()
	case m.Broken && !m.Updating && slices.ContainsFunc(a.livePods(), a.view.isKept):
		a.onTurnOver() // no update broke the pod, and this revision does not change it
	case alone && (a.hasDeadline() || m.Updating):
		m.Updating, m.Stuck, m.StuckAt = false, false, time.Time{}
		if a.hasPassed(pod.ReadySince.Add(probationTime)) {
			a.onTurnOver()
		}
	}
}

// isStuck reports whether the attempt has failed in a way that halts the update.
func (a *attempt) isStuck() bool {
	switch {
	case a.isPaused(), !a.placement.ShouldRun:
		return false
	case a.m.Stuck && !a.isHostsFault():
		return true
	}
	return a.haltsUpdate() || a.m.Cutoff.Failed
}

// isHostsFault reports whether this host's pod was broken before the update, which works on another host.
func (a *attempt) isHostsFault() bool { return a.m.Broken && a.peers().runsElsewhere }

// blamesRevision reports whether a stuck attempt calls for a rollback. It does not while old pods fail too.
func (a *attempt) blamesRevision() bool {
	return a.m.Watch.Verdict.allowsRollback() && !a.isStuckInOutage()
}

// awaitsStatuses reports whether the summary of the peers is incomplete. If so, it schedules a wake-up, because the status of a host that
// is done causes no plan.
func (a *attempt) awaitsStatuses() bool {
	if a.peers().unknown {
		a.wakeAt(a.now.Add(probationTime))
	}
	return a.peers().unknown
}
