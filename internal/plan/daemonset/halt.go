package daemonset

// Outside the rule, a host replaces an unavailable pod and creates a missing pod at once. This file keeps a container restart or a reboot
// from spreading a revision that is known to fail.

// recordHalt maintains Memory.Halted. It is saved, because a host that has rebooted plans before it has the statuses of its peers.
func (p *planner) recordHalt() {
	m, update := &p.Memory, p.updateID()
	wasHalted := m.Halted == update
	m.Halted = ""
	if !p.isUntouchedByUpdates() {
		return
	}
	if p.view.Common.Stage.Failed || p.hasHaltingPeer(wasHalted) {
		m.Halted = update
	}
}

// hasHaltingPeer reports whether a peer halts the current version. A known halt lasts until all peers have shown that it is over.
func (p *planner) hasHaltingPeer(wasHalted bool) bool {
	version := p.view.Common.Version()
	for node, peer := range p.rule.Peers {
		isCurrent := peer.Told && peer.Version == version
		hasFailedPod := peer.Stuck || peer.FailedLate
		halts := isCurrent && hasFailedPod
		if wasHalted && !halts {
			// A new version may restart the deadline, so a host that was stuck is then only in its turn.
			isBehind := !isCurrent && !peer.Failed
			halts = !peer.Told || isBehind || peer.Updating
		}
		if halts && p.view.Common.isCounted(node) {
			return true
		}
	}
	return false
}

// isUntouchedByUpdates reports whether the host has not got the current revision, and does not need it to repair an earlier update.
func (p *planner) isUntouchedByUpdates() bool {
	if !p.placement.ShouldRun || p.isRollback() {
		return false
	}
	// The host has the revision, or has had it.
	if p.hasCurrentPod() || p.attempt.watchesCurrent() {
		return false
	}
	// An earlier update has taken its pod down, or has broken it.
	isInTurn := p.Memory.Updating || p.attempt.hasDeadline()
	return !isInTurn && !p.Memory.Watch.Verdict.Halts()
}
