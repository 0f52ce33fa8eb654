package job

import (
	"slices"

	"github.com/picketd/picket/internal/plan/daemonset"
)

// awaitTurn applies the rule of rolling updates, and begins the host's turn if it has come.
func (p *planner) awaitTurn() {
	if p.View.Finish != nil {
		return
	}

	// Two Jobs must never reboot two doors at once. So a door, and a host that has yielded to another Job, marks its
	// roster entry as stale. It must then raise the entry before its turn, and the other hosts acknowledge it again.
	r := &p.Record
	entry := max(p.common.Roster[p.self].Number, 1)
	isUnmarkedDoor := p.Reboots() && p.isDoor && r.Stale == 0
	needsFreshAcks := isUnmarkedDoor || p.yields()
	if needsFreshAcks && r.Stale < entry {
		r.Stale = entry
		p.Save = true
	}

	awaitsWave := !p.Common.Stage.Admits(p.wave)
	own := daemonset.SelfState{Placed: p.placement.ShouldRun, Aside: awaitsWave, Old: true, Unsure: entry <= r.Stale}
	isInQueue := own.Placed && !own.Aside && !p.yields()
	if isInQueue && !p.Suspended {
		p.awaitHalt()
		switch {
		case !p.mayStart():
			p.explainDelayedStart()
		case p.isConfirmed():
			p.explainDoors() // also while the maintenance window is closed
			own.Wants = p.doorsAllow() && !p.Window.Closed
		}
	}

	ruling := applyRule(p.newTurn(), own, r.Away)
	if ruling.Memory.Away != r.Away {
		r.Away = ruling.Memory.Away
		p.Save = true
	}
	p.Raise = ruling.Raise
	p.Blockers = append(ruling.Blockers, p.Blockers...)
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

// applyRule applies the rule of rolling updates. It treats this host as known to all peers, because the scope lists it.
func applyRule(t daemonset.Turn, own daemonset.SelfState, away daemonset.Digest) daemonset.Ruling {
	known := daemonset.AckedViews{Entry: t.View.Roster[t.Self].Number, KnownBy: t.View.Names}
	return t.Rule(own, daemonset.Memory{Away: away}, known)
}

// isConfirmed reports whether all other hosts count this host again, if it was absent when the Job was created. At
// least one host must have been present then, so that any two absent hosts have a peer in common.
func (p *planner) isConfirmed() bool {
	if _, ok := p.Scope.Absent[p.self]; !ok {
		return true
	}
	for i := range p.hosts {
		h := &p.hosts[i]
		mustAcknowledge := h.name != p.self && !h.excluded
		if mustAcknowledge && h.view != p.digest {
			return false
		}
	}
	return p.Scope.hasPresentHost()
}

// yields reports whether another Job that reboots comes first.
func (p *planner) yields() bool { return p.Reboots() && (p.Older != "" || p.host.Machine.OtherTurn) }

// doorsAllow reports whether the other doors let this host begin its turn. Only one door may reboot at a time.
func (p *planner) doorsAllow() bool {
	isRebootingDoor := p.Reboots() && p.isDoor
	return !isRebootingDoor || (!p.isOtherDoorDown() && p.doorRuling().Start)
}

// explainDoors sets which other doors this host waits for.
func (p *planner) explainDoors() {
	switch {
	case !p.Reboots(), !p.isDoor:
		// Only a door that reboots waits for other doors.
	case p.isOtherDoorDown():
		p.waitFor(causeDoorDown, p.unreachableDoors()[0])
	default:
		p.Blockers = p.doorRuling().Blockers
	}
}

// doorRuling applies the rule of rolling updates to all doors, with a budget of one.
func (p *planner) doorRuling() daemonset.Ruling {
	t := daemonset.Turn{
		Self: p.self, View: daemonset.Common{Names: p.Doors, Roster: map[string]daemonset.Entry{}}, Digest: p.digest,
		Peers: map[string]daemonset.Peer{}, Before: byName, Budget: func(int) int { return 1 },
	}
	for _, door := range p.Doors {
		h := p.hostOf(door)
		peer := p.peerOf(&h)
		if !peer.Placed || peer.Aside { // this door does not start, but it must be available
			peer.Placed = true
			peer.Aside = false
			peer.Done = true
		}
		t.View.Roster[door] = daemonset.Entry{Number: 1}
		t.Peers[door] = peer
	}
	return applyRule(t, daemonset.SelfState{Placed: true, Wants: true, Old: true}, daemonset.Digest{})
}

// isOtherDoorDown reports whether this host is a door, and another door is unreachable.
func (p *planner) isOtherDoorDown() bool { return p.isDoor && len(p.unreachableDoors()) > 0 }

func (p *planner) unreachableDoors() []string {
	return slices.DeleteFunc(slices.Clone(p.Doors), func(door string) bool { return !p.statusOf(door).Failed })
}
