package daemonset

import (
	"slices"
	"time"
)

// The hosts that a host waits for change with nearly every status of an update. So a waiting host sends CodeAwaitingTurn instead, and
// each receiver derives these hosts from the statuses that it has anyway.

// derivedCodes are the reasons that a receiver can derive, in the order of planner.blockedBy. CodeFailed is not among them, because only the
// waiting host knows which hosts it cannot reach.
var derivedCodes = []Code{CodeUnavailable, CodeUpdating, CodeUnheard, CodeUnacknowledged, CodeBefore}

// WithoutBlockers returns the status without the hosts that it waits for, if View.AddBlockers can derive them.
func (s Status) WithoutBlockers() Status {
	if slices.Contains(derivedCodes, s.Code) {
		s.Code, s.Detail, s.Reason = CodeAwaitingTurn, "", ""
	}
	return s
}

// AddBlockers replaces CodeAwaitingTurn in statuses with the hosts that each host waits for, according to the view. own is this host's
// status. The code stays if the view has no such host; the host is then about to start, or has not received a status yet.
func (v *View) AddBlockers(statuses []Status, own Status, now time.Time) {
	blockers := v.blockersByCode(own, now)
	for i := range statuses {
		s := &statuses[i]
		if s.Code != CodeAwaitingTurn {
			continue
		}
		for _, code := range derivedCodes {
			nodes := blockers[code]
			at, listed := slices.BinarySearch(nodes, s.Node)
			switch {
			case code == CodeBefore:
				nodes = nodes[:at]
			case listed:
				nodes = slices.Concat(nodes[:at], nodes[at+1:])
			}
			if len(nodes) > 0 {
				s.Code, s.Detail = code, shortenText(waitDetail(nodes), maxDetail)
				break
			}
		}
	}
}

// blockersByCode returns the sorted hosts that count against the budget of a host whose turn is the last.
func (v *View) blockersByCode(own Status, now time.Time) map[Code][]string {
	t := Turn{View: v.Common, Digest: v.Digest, Before: func(_, _ string) bool { return true }}
	if len(v.Waves) > 0 {
		working := oneIf(own.works())
		for _, w := range v.Others {
			working += oneIf(!w.Failed && w.Status.works())
		}
		t.Overdue = func(node string) bool {
			s := v.Others[node].Status
			if node == own.Node {
				s = own
			}
			return v.isDownForDeadline(&s, now) || s.isLeftBehind(working > 1)
		}
	}
	blockers := map[Code][]string{}
	for _, node := range v.Common.sortedNames() {
		p := v.Peers[node]
		if node == own.Node {
			if own.Unheard || own.Generation == 0 {
				continue // this host has not planned since it started, so it does not know its last status
			}
			p = PeerStatus{Status: own, Told: true}.Peer(v.Revision)
		}
		p.Failed = false // the waiting hosts may reach a host that this host does not reach
		code := t.blockingCode(node, p)
		if code != CodeNone && v.Common.isCounted(node) {
			blockers[code] = append(blockers[code], node)
		}
	}
	return blockers
}

// IsUrgentAfter reports whether the status differs from an earlier one in a field that the update rule reads. Other changes are only
// shown to users. That includes the exit of the old pod, because the other hosts wait for the end of the turn anyway.
func (s Status) IsUrgentAfter(earlier Status) bool {
	now, before := PeerStatus{Status: s}.Peer(s.Revision), PeerStatus{Status: earlier}.Peer(earlier.Revision)
	if s.Updating {
		now.Old = before.Old
	}
	return now != before || s.Job != earlier.Job
}

// isAckUnused reports whether no host can use this host's acknowledgment of the view. A change of that is a new version, a new stage or a
// status, and makes this host plan again.
func (p *planner) isAckUnused() bool {
	ds, stage := p.view.DaemonSet, p.view.Common.Stage
	switch {
	case CountsUnreachable(ds):
		return false // if this host fails, it is not excluded, and its last acknowledgment has to show which hosts it knows
	case p.isStopped():
		return !p.Status.Stuck
	}
	// If this host fails, the hosts that it has not acknowledged must not wait for it. So a door must be able to exclude it,
	// which it can while the host waits for a wave that has not begun.
	return p.Status.Code.namesWave() && stage.isAhead(p.ownWave()) && p.isIdle()
}

// isStopped reports whether the DaemonSet itself prevents all turns.
func (p *planner) isStopped() bool {
	closed := p.view.Window.Closed && len(p.view.Window.Undone) == 0
	isManual := isOnDelete(p.view.DaemonSet) && p.view.Common.Stage.Waves == 0
	return closed || p.isPaused() || isManual
}

// isIdle reports whether no host may start, and the stage cannot end.
func (p *planner) isIdle() bool {
	if p.isStopped() {
		return true
	}
	// Only an open wave before the last one can be held.
	wave, open := p.view.Common.Stage.currentWave()
	if !open || p.view.Common.Stage.IsLast() {
		return false
	}
	mayStart := p.own.Old && p.own.Placed && !p.heldByWave
	if mayStart {
		return false
	}
	held := p.view.Waves[wave-1].Hold || p.Status.Code.isSoak()
	for node, peer := range p.rule.Peers {
		// An unavailable host does not report its wave.
		isDownInLaterWave := peer.Aside && !peer.Available && peer.Home > wave
		waitsForLaterWave := peer.Wave > wave || isDownInLaterWave
		if !peer.Placed || waitsForLaterWave || !p.view.Common.isCounted(node) {
			continue
		}
		if peer.Old {
			return false // it may start, or roll back because it cannot create the pod
		}
		if peer.Soaking && !peer.Aside && !peer.failing {
			held = true
		}
	}
	return held
}
