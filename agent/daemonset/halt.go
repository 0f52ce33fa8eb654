package daemonset

// Outside the rule, a host replaces an unavailable pod and creates a missing pod at once. This file keeps a container restart or a reboot
// from spreading a revision that is known to fail.

// recordHalt maintains Memory.Halted. It is saved, because a host that has rebooted plans before it has the statuses of its peers.
func (p *planner) recordHalt() {
	m, update := &p.Memory, p.updateID()
	known := m.Halted == update
	m.Halted = ""
	if p.view.Common.Level < watchLevel || !p.isUntouchedByUpdates() {
		return
	}
	if p.view.Common.Stage.Failed {
		m.Halted = update
		return
	}
	for node, peer := range p.rule.Peers {
		current := peer.Told && peer.Version == p.view.Common.Version()
		// A new version may restart the deadline, so a host that was stuck is then only in its turn.
		unresolved := known && (!peer.Told || !current && !peer.Failed || peer.Updating)
		if p.view.Common.isCounted(node) && (current && (peer.Stuck || peer.FailedLate) || unresolved) {
			m.Halted = update
			return
		}
	}
}

// isUntouchedByUpdates reports whether the host has not got the current revision, and does not need it to repair an earlier update.
func (p *planner) isUntouchedByUpdates() bool {
	for _, pod := range p.pods {
		if p.isCurrent(pod) {
			return false
		}
	}
	m := p.Memory
	return p.placement.ShouldRun && p.view.RolledBackFrom == "" && !m.Updating && !p.attempt.hasDeadline() && !m.Watch.Verdict.Halts() && !p.attempt.watchesCurrent()
}
