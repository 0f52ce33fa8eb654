package job

import (
	"slices"

	"github.com/picketd/picket/agent/daemonset"
)

// awaitTurn applies the rule of rolling updates, and begins the host's turn if it has come.
func (p *planner) awaitTurn() {
	if p.View.Finish != nil {
		return
	}
	r, entry := &p.Record, max(p.common.Roster[p.self].Number, 1)
	if p.Reboots() && r.Stale < entry && (p.yields() || (p.isDoor && r.Stale == 0)) {
		r.Stale, p.Save = entry, true // the host needs fresh acknowledgments, so it raises its entry before its turn
	}
	own := daemonset.SelfState{Placed: p.placement.ShouldRun, Aside: !p.Common.Stage.Admits(p.wave), Old: true, Unsure: entry <= r.Stale}
	isInQueue := own.Placed && !own.Aside && !p.yields()
	if isInQueue && !p.Suspended {
		p.awaitHalt()
		own.Wants = p.wantsTurn()
	}
	ruling := applyRule(p.newTurn(), own, r.Away)
	if ruling.Memory.Away != r.Away {
		r.Away, p.Save = ruling.Memory.Away, true
	}
	p.Raise, p.Blockers = ruling.Raise, append(ruling.Blockers, p.Blockers...)
	if !ruling.Start {
		return
	}
	p.enter(Running)
	p.noteDaemons()
	p.noteUnits()
	if p.HasPod {
		p.createPod()
		return
	}
	r.Next = p.now
	p.continueTurn()
}

// wantsTurn reports whether only the rule keeps a host in the queue from its turn.
func (p *planner) wantsTurn() bool {
	if !p.mayStart() || !p.isConfirmed() {
		return false
	}
	// The window comes last, so that the host reports its other obstacles while the window is closed.
	return p.doorsAllow() && !p.Window.Closed
}

// applyRule applies the rule, but does not wait until the peers know this host: all hosts know each other from the scope.
func applyRule(t daemonset.Turn, own daemonset.SelfState, away daemonset.Digest) daemonset.Ruling {
	known := daemonset.AckedViews{Entry: t.View.Roster[t.Self].Number, KnownBy: t.View.Names}
	return t.Rule(own, daemonset.Memory{Away: away}, known)
}

// isConfirmed reports whether a host that was absent at the start is counted again by all others. At least one of them must
// have been present, so that any two such hosts have a peer in common.
func (p *planner) isConfirmed() bool {
	if _, absent := p.Scope.Absent[p.self]; !absent {
		return true
	}
	for i := range p.hosts {
		if h := &p.hosts[i]; h.name != p.self && !h.excluded && h.view != p.digest {
			return false
		}
	}
	return p.Scope.hasPresentHost()
}

// yields reports whether another Job that reboots comes first.
func (p *planner) yields() bool { return p.Reboots() && (p.Older != "" || p.host.Machine.OtherTurn) }

// doorsAllow applies the rule a second time, to all doors and with a budget of one.
func (p *planner) doorsAllow() bool {
	if !p.Reboots() || !p.isDoor {
		return true
	}
	if p.isOtherDoorDown() {
		return false
	}
	t := daemonset.Turn{
		Self: p.self, View: daemonset.Common{Names: p.Doors, Roster: map[string]daemonset.Entry{}}, Digest: p.digest,
		Peers: map[string]daemonset.Peer{}, Before: byName, Budget: func(int) int { return 1 },
	}
	for _, door := range p.Doors {
		h := p.hostOf(door)
		peer := p.peerOf(&h)
		if !peer.Placed || peer.Aside { // it does not start, but it must be available
			peer.Placed, peer.Aside, peer.Done = true, false, true
		}
		t.View.Roster[door], t.Peers[door] = daemonset.Entry{Number: 1}, peer
	}
	ruling := applyRule(t, daemonset.SelfState{Placed: true, Wants: true, Old: true}, daemonset.Digest{})
	p.Blockers = ruling.Blockers
	return ruling.Start
}

// isOtherDoorDown reports whether this host is a door, and another door is unreachable.
func (p *planner) isOtherDoorDown() bool {
	i := slices.IndexFunc(p.Doors, func(door string) bool { return p.statusOf(door).Failed })
	if p.isDoor && i >= 0 {
		p.cause, p.detail = causeDoorDown, p.Doors[i]
	}
	return p.isDoor && i >= 0
}
