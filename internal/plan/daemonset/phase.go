package daemonset

// phase is the part of an attempt that a host is in. It is derived from Memory and the pods, so that no saved phase can contradict them.
// "The phases of an attempt" in docs/design/rollouts.md lists the transitions, and TestPhases goes through them.
//
// An attempt that succeeds has this path:
//
//	Idle -> Replacing -> Starting -> Soaking -> Watched -> Idle
//
// Two things are independent of the phase. The progress deadline (deadline.go) runs from Replacing until the new pod has been ready for
// probationTime; a pod that the host finds outside its turn may start without one. And a pod that fails stays in its phase: its host becomes
// stuck (Memory.Stuck), or it gets a verdict (judge.go).
type phase uint8

const (
	phaseIdle      phase = iota // no pod can fail a revision
	phaseReplacing              // the new pod does not exist yet
	phaseStarting               // the new pod has never been available
	phaseSoaking                // it has to complete the soak time of its wave without a disruption
	phaseWatched                // it has passed, and can still fail late
	phaseResuming               // it starts again after a reboot or a deletion; exits do not count
	phaseRestoring              // a canary without contact has returned to its previous pod
	phaseRestored               // a rollback has created the pod; it is observed, but fails no revision
)

// awaitsFirstStart reports whether the attempt has a new pod, or will have one, that has never been available.
func (p phase) awaitsFirstStart() bool { return p == phaseReplacing || p == phaseStarting }

// hasBeenAvailable reports whether the attempt has a new pod that is or has been available.
func (p phase) hasBeenAvailable() bool {
	return p == phaseSoaking || p == phaseWatched || p == phaseResuming
}

func (a *attempt) phase() phase {
	w := &a.m.Watch
	switch {
	case a.m.Cutoff.isRestoring():
		return phaseRestoring
	case !w.exists() && a.observesRestoredPod():
		return phaseRestored
	case !w.exists() && !a.hasDeadline():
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
