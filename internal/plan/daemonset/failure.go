package daemonset

import "time"

// This file decides when a door has to roll an update back. rollback.go chooses the target.

// rollbackDelay is how long the other doors wait for the stuck host, which may be a plain host, to write the rollback.
const rollbackDelay = 5 * time.Second

// decideRollback sets Decision.Rollback.
func (p *planner) decideRollback() {
	if !rollsBack(p.view.DaemonSet) {
		return
	}
	// This host is stuck.
	if p.own.Stuck && p.attempt.blamesRevision() {
		p.Rollback = true
		return
	}
	// Another host has been stuck for rollbackDelay.
	for _, node := range sortedKeys(p.others) {
		if !p.isStuckPeer(node) {
			continue
		}
		at := p.others[node].Status.Since.Add(rollbackDelay)
		itsClockIsAhead := at.After(p.now.Add(2 * rollbackDelay))
		if p.hasPassed(at) || itsClockIsAhead {
			p.Rollback = true
			return
		}
		p.wakeAt(at)
	}
	// No host can create the pod.
	p.awaitHostFault()
	if at, ok := p.uncreatableAt(); ok {
		p.wakeAt(at)
		p.Rollback = p.hasPassed(at)
	}
	if p.hasFailedCheck() {
		p.Rollback = true
	}
}

// isStuckPeer reports whether another host is stuck under the current version, and blames the revision.
func (p *planner) isStuckPeer(node string) bool {
	s := p.others[node].Status
	if !s.haltsUpdate() || !s.allowsRollback() {
		return false
	}
	if s.View == p.view.Digest {
		return true
	}
	// Once no old pod is left, hosts do not acknowledge changes of the roster.
	ignoresRoster := s.failedLate() || !p.ruling.Pending
	return ignoresRoster && p.rule.Peers[node].Version == p.view.Common.Version()
}

// hasFailedCheck reports whether the open wave of an update that could continue has failed its check.
func (p *planner) hasFailedCheck() bool {
	stage := p.view.Common.Stage
	judgesCanary := p.isProtected() && stage.OpenWave() == 1 // even if no other host waits
	isUnderWay := p.hasPendingUpdate() || judgesCanary
	return stage.Failed && isUnderWay && !p.isPaused()
}
