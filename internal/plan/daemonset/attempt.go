package daemonset

import "slices"

// attempt is one revision with its contents on this host, from the end of the old pod to the end of the new pod's watch. Only it writes the
// fields of Memory that describe this. The planner reports events to it, and asks for its verdict. This file has the events, and phase.go
// has the phases.
type attempt struct {
	*situation
	m     *Memory
	peers func() *peerSummary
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
	a.followSlowStop()
	a.checkDeadline()
	// A misscheduled pod fails no revision, so nothing else would end the turn.
	if a.m.Stuck && !a.placement.ShouldRun {
		a.onTurnOver()
	}
	a.recordProof()
	a.updateWatch()
	a.followHealth()
}

// onReplace begins an attempt, because the host replaces its pod. isEarly: the host's wave is next, but the pod has not recovered.
func (a *attempt) onReplace(old Pod, available, isEarly bool) {
	m := a.m
	followsAttempt := a.hasDeadline()
	// In the host's turn, a pod that has just become ready does not count as available yet.
	beginsTurn := m.Updating && !followsAttempt
	oldPodRan := available || beginsTurn

	a.watchSuccessor(old)
	if isEarly && !oldPodRan {
		m.Anew = true
	}
	// If an unfinished attempt has created the old pod, what that attempt has recorded about its own old pod still applies.
	switch {
	case oldPodRan:
		m.Broken = false
	case !followsAttempt:
		m.Broken = true
	}
	m.Proven = ""
	m.Health.Cleared = ""
	m.Health.forgetRestoredPod()
	a.resetOutage(available && !a.crashes(old))
	a.beginDeadline()
}

// onCreate is the creation of a pod of the current revision. If other hosts wait for the pod, that begins an attempt. With OnDelete it does
// not, so that a user who deletes pods one by one is not overruled. isFirstPod: the update has placed the DaemonSet on this host.
func (a *attempt) onCreate(isAwaited, isFirstPod bool) {
	if a.restoresPod() && a.m.Health.Restored.IsZero() {
		a.m.Health.Restored = a.now
	}
	mayBegin := !a.hasDeadline() && !isOnDelete(a.view.DaemonSet)
	if isAwaited && mayBegin {
		a.beginDeadline()
		a.m.Broken = !isFirstPod
	}
	a.watchCreated()
}

// restoresPod reports whether a rollback replaces this host's pod, and its result is checked.
func (a *attempt) restoresPod() bool { return a.isRollback() && a.hasDeadline() && a.isProtected() }

// onFound begins the attempt for a pod that the host created before it knew of the update, as a host does that has just joined. Otherwise
// that pod could use up maxUnavailable, and the update would neither continue nor fail.
func (a *attempt) onFound(pod Pod) {
	a.awaitAvailable(pod)
	switch {
	case !a.isAvailable(pod) && !a.peers().runsElsewhere:
		a.onCreate(true, false)
		a.checkDeadline()
	case a.now.Sub(pod.Created) < probationTime: // it can still fail late
		a.beginWatch(false)
		a.updateWatch()
	}
}

// onTurnOver ends the host's turn and the progress deadline. The watch continues.
func (a *attempt) onTurnOver() { *a.m = a.m.afterTurn() }

// onAbsent is the event of each plan on a host that has and gets no pod. It keeps the deadline of the hosts that cannot create their pod,
// because this host may be the only door.
func (a *attempt) onAbsent() {
	before := *a.m
	a.onTurnOver()
	a.m.OthersUnable = before.OthersUnable
	a.m.UnableFor = before.UnableFor
}

// onWithheld ends the attempt, because the host may not create its first pod yet.
func (a *attempt) onWithheld() {
	a.onAbsent()
	a.m.Watch = watch{}
}

// onGated ends the turn of a host that may not try the current revision yet, if its pod of an earlier revision has failed too.
func (a *attempt) onGated(old Pod) {
	if a.hasPassed(a.deadlineEnd()) {
		a.onTurnOver()
		return
	}
	a.wakeAt(a.deadlineEnd())
	// A protected DaemonSet does not wait for the deadline.
	if !a.isProtected() {
		return
	}
	a.awaitFailure(old)
	if a.isFailing(old) {
		a.onTurnOver()
	}
}

// settleTurn ends the host's turn when one available pod is left or no pod is wanted.
func (a *attempt) settleTurn() {
	m := a.m
	a.awaitSolePod()
	// The host stays in its turn, so that no door excludes it and chooses another canary.
	if a.phase() == phaseRestoring {
		return
	}
	if !a.placement.ShouldRun && len(a.pods) == 0 {
		a.onAbsent()
		return
	}
	// No update broke the pod, and this revision does not change it.
	wasDownBefore := m.Broken && !m.Updating
	if wasDownBefore && slices.ContainsFunc(a.livePods(), a.view.isKept) {
		a.onTurnOver()
		return
	}
	pod, isAvailable := a.soleAvailablePod()
	isInTurn := a.hasDeadline() || m.Updating
	if !isAvailable || !isInTurn {
		return
	}
	// The next host may start now. But a crash within probationTime still belongs to this turn, and its deadline applies.
	m.Updating = false
	m.clearStuck()
	probationEnd := pod.ReadySince.Add(probationTime)
	a.wakeAt(probationEnd)
	if a.hasPassed(probationEnd) {
		a.onTurnOver()
	}
}

// isStuck reports whether the attempt has failed in a way that halts the update.
func (a *attempt) isStuck() bool {
	if a.isPaused() || !a.placement.ShouldRun {
		return false
	}
	// The pod has missed its limit before it was available.
	if a.m.Stuck && !a.isHostsFault() {
		return true
	}
	// The pod has failed late, or has cut its host off.
	return a.haltsUpdate() || a.m.Cutoff.Failed
}

// isHostsFault reports whether this host's pod was broken before the update, which works on another host.
func (a *attempt) isHostsFault() bool { return a.m.Broken && a.peers().runsElsewhere }

// blamesRevision reports whether a stuck attempt calls for a rollback. It does not while old pods fail too.
func (a *attempt) blamesRevision() bool {
	return a.m.Watch.Verdict.allowsRollback() && !a.isStuckInOutage()
}
