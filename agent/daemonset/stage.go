package daemonset

import "slices"

// Waves add one number, the stage, to the view; the rule in turn.go is unchanged. A host whose wave is not open abstains, like a host that
// cannot create its next pod. Clauses refer to the section on waves in docs/design/rollouts.md.

// Stage is the progress of an update through its waves; zero if there are none.
type Stage struct {
	// Waves is the number of waves. The last wave has all other hosts, and the hosts that missed their own wave.
	Waves uint
	// Number is 2n-1 while wave n is open, and even while no host may start: before the first wave, and between two.
	Number uint
	// Stored identifies the object that holds the number, and only grows. Number restarts with each revision.
	Stored string
	// Inherited is set if Number was written for another version with the same revision and waves. It follows from Stored.
	Inherited bool
	// Failed is set if the wave of Number has failed its check. The wave is closed, and only a promotion ends it. It follows from Stored.
	Failed bool
}

// stageOpening returns the Number at which a wave is open.
func stageOpening(wave uint) uint { return 2*wave - 1 }

// stageAwaiting returns the Number at which all waves before the given wave have ended.
func stageAwaiting(wave uint) uint { return 2*wave - 2 }

// OpenWave returns the wave that has begun and has not ended, or 0.
func (s Stage) OpenWave() uint {
	if wave, open := s.currentWave(); open {
		return wave
	}
	return 0
}

// HasEnded reports whether a wave is over.
func (s Stage) HasEnded(wave uint) bool { return s.Number > stageOpening(wave) }

// isOpen reports whether hosts of a wave may start.
func (s Stage) isOpen(wave uint) bool {
	return s.Waves == 0 || s.Number == stageOpening(wave) && !s.Failed || s.IsLast()
}

// IsLast reports whether the last wave has begun, in which all hosts may start.
func (s Stage) IsLast() bool { return s.Waves > 0 && s.Number >= stageOpening(s.Waves) }

// isAhead reports whether a wave has not begun yet. Wave 0, of a host that is not placed, never begins.
func (s Stage) isAhead(wave uint) bool {
	return s.Waves > 0 && (wave == 0 || stageOpening(wave) > s.Number)
}

// currentWave returns the wave that is open or comes next.
func (s Stage) currentWave() (wave uint, open bool) { return s.Number/2 + 1, s.Number%2 == 1 }

// Promoted returns the stage after a user has ended the open wave, or all waves. ok is false if there is nothing to end.
func (s Stage) Promoted(all bool) (number uint, ok bool) {
	switch last := stageAwaiting(s.Waves); {
	case s.Waves == 0 || s.Number >= last:
		return s.Number, false
	case all:
		return last, true
	}
	return s.Number + 1, s.OpenWave() > 0
}

// isGated reports whether another wave has to end before the given wave begins.
func (s Stage) isGated(wave uint) bool {
	next, _ := s.currentWave()
	return s.Waves > 0 && wave > next
}

// IsReleased reports whether all waves before the last one have ended.
func (s Stage) IsReleased() bool { return s.Waves == 0 || s.Number >= stageAwaiting(s.Waves) }

// nextStage returns the next stage, or false while the current stage is not complete. Any door may write it; concurrent writes are equal.
// self is this host's last status. ran is whether the revision has been available on all hosts before, so that no wave has to try it.
func (t Turn) nextStage(self Peer, waves []Wave, ran bool) (number uint, ok bool) {
	s := t.View.Stage
	if s.Waves == 0 || s.IsLast() || s.Failed || !t.View.isCounted(t.Self) {
		return 0, false
	}
	wave, open := s.currentWave()
	next, pending := s.Waves, false
	for _, node := range t.View.sortedNames() {
		p := t.peerOrSelf(node, self)
		if (p.Kept || p.Placed && t.View.isCounted(node)) && p.Home >= wave && waves[p.Home-1].isGate() && t.isMember(node) {
			next = min(next, p.Home) // clause p
		}
		switch {
		case !t.View.isCounted(node):
			if t.isMissing(node) && p.Home >= wave && waves[p.Home-1].isGate() {
				next = min(next, p.Home) // clause m
			}
		case !t.allowsStageEnd(p, open), open && p.FailedLate:
			return 0, false
		case p.needsUpdate():
			pending = true
			next = min(next, max(p.Wave, wave)) // an unavailable host does not report its wave
		}
	}
	switch {
	case s.Number > 0 && t.isFinished(self) && t.othersFinished():
		return stageOpening(s.Waves), true // no host is left to update, by clause l: hosts that join later wait for no wave
	case !pending, open && waves[wave-1].Hold, t.isUntried(self, waves): // clauses l, g, and f and m
		return 0, false
	case s.Number == 0 && ran:
		return stageAwaiting(s.Waves), true
	case s.Number == 0, open:
		return s.Number + 1, true
	}
	return stageOpening(next), true // an empty wave is skipped, except the first, whose selector may be misspelled
}

// peerOrSelf returns self for this host, and the Peer of any other host.
func (t Turn) peerOrSelf(node string, self Peer) Peer {
	if node == t.Self {
		return self
	}
	return t.Peers[node]
}

// isUntried reports whether the open wave needs one of its own hosts to run the revision for the soak time, and none has. The first wave
// always needs that (clause f). A later wave needs it if the update continues without some of the wave's hosts (clause m).
// A relabeled host counts only if no host of the wave is left that the revision may change (clause o).
func (t Turn) isUntried(self Peer, waves []Wave) bool {
	wave, open := t.View.Stage.currentWave()
	if !open || t.View.Stage.IsLast() {
		return false
	}
	needed, kept, left := wave == 1, false, false
	for _, node := range t.View.sortedNames() {
		switch p := t.peerOrSelf(node, self); {
		case p.Home != wave:
		case t.View.isCounted(node) && t.hasSoaked(p):
			if !p.Kept {
				return false
			}
			kept = true
		case !p.Reaped && t.isMissing(node), t.View.isCounted(node) && p.SteppedAside:
			needed, left = needed || waves[wave-1].isGate(), true
		case t.View.isCounted(node) && p.Placed:
			left = true
		}
	}
	return needed && (left || !kept)
}

// isStuck reports whether the open wave is untried, and no reachable host of the wave is about to change that.
func (t Turn) isStuck(self Peer, waves []Wave) bool {
	wave, _ := t.View.Stage.currentWave()
	return t.isUntried(self, waves) && !slices.ContainsFunc(t.View.sortedNames(), func(node string) bool {
		p := t.peerOrSelf(node, self)
		unable := p.Failed || p.SteppedAside || p.isAbstaining() && p.Wave == 0 // with a wave, it only lacks the stage
		return p.Home == wave && t.View.isCounted(node) && !unable && !t.hasSoaked(p)
	})
}

// mayUpdateOutsideWave reports whether a host whose wave is closed may be in a turn that it began under another version (clause r). No
// stage waited for the turns of the versions between the one that wrote an inherited stage and this one.
func (t Turn) mayUpdateOutsideWave(p Peer) bool {
	return t.View.Stage.Inherited && !t.View.Stage.isOpen(p.Home) && (p.Updating || p.Version != t.View.Version())
}

// isMissing reports whether the update continues without a host that may still need it: the host is excluded or reaped, and can return.
func (t Turn) isMissing(node string) bool {
	p := t.Peers[node]
	return node != t.Self && !t.View.isCounted(node) && t.isMember(node) && !t.isFinished(p) && (p.Placed || !p.Told)
}

// isMember reports whether a host is part of the fleet, reachable or not.
func (t Turn) isMember(node string) bool { return !t.View.Roster[node].Out || t.Peers[node].Reaped }

// isFinished reports whether a host has reported for this version that it has an available current pod, or that it needs no pod.
func (t Turn) isFinished(p Peer) bool {
	needsNothing := !p.Placed || (p.Done && !p.Old)
	return p.Told && p.Version == t.View.Version() && needsNothing
}

// allowsStageEnd reports whether a host lets the current stage end, by clauses c and d. A failing pod may never complete its soak time.
func (t Turn) allowsStageEnd(p Peer, open bool) bool {
	waitsForSoak := open && !(p.failing && t.fewFail)
	return t.hasSoaked(p) || p.hasAcked(t.Digest) && !p.Updating && (p.isAbstaining() || p.Done && !waitsForSoak)
}

// hasSoaked reports whether the host's pod of this version has been available for the soak time. The version alone does not distinguish
// concurrent changes of ConfigMaps, so a reachable host must acknowledge the view. For an unreachable host the last status counts.
func (t Turn) hasSoaked(p Peer) bool {
	hasPassed := p.Placed && p.Done && !p.Soaking // a host that is not placed never reports that its pod soaks
	lastStatusCounts := p.Failed && p.Version == t.View.Version()
	return hasPassed && (p.hasAcked(t.Digest) || lastStatusCounts)
}

// othersFinished reports whether all other hosts are finished, including excluded and reaped hosts, which still need the update.
func (t Turn) othersFinished() bool {
	for _, node := range t.View.sortedNames() {
		if node != t.Self && t.isMember(node) && !t.isFinished(t.Peers[node]) {
			return false
		}
	}
	return true
}

// needsSoak reports whether another host may wait for the soak time of this host's pod. Before the first wave that requires a host with an
// older revision: a DaemonSet that is new, or is not being updated, stays in that stage. The canaries of a protected update soak even
// if no other host has a pod, because a host may join.
func (t Turn) needsSoak() bool {
	if t.protected && t.View.Stage.OpenWave() == 1 {
		return true
	}
	isUpdating := t.View.Stage.Number > 0 || t.othersNeedUpdate()
	return isUpdating && !t.othersFinished()
}

// isIsolated reports whether the fleet has other hosts, and none of them is reachable.
func (t Turn) isIsolated() bool {
	others := false
	for _, node := range t.View.sortedNames() {
		if node == t.Self || !t.isMember(node) {
			continue
		}
		if !t.Peers[node].Failed {
			return false
		}
		others = true
	}
	return others
}

// isUntouched reports whether a host last reported that it is not placed, waits for its wave, or is done without a new pod, so the update
// did not break it (clauses i and q).
func (t Turn) isUntouched(p Peer) bool {
	return t.View.Stage.Waves > 0 && !p.Updating && (!p.Placed || p.Wave > 0 || p.Kept && p.Done && !p.Soaking)
}
