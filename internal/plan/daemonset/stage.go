package daemonset

// Waves add one number, the stage, to the view; the rule in turn.go is unchanged. A host whose wave is not open abstains, like a host that
// cannot create its next pod. See "Waves" in docs/design/rollouts.md.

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
	wave, open := s.currentWave()
	if open {
		return wave
	}
	return 0
}

// HasEnded reports whether a wave is over.
func (s Stage) HasEnded(wave uint) bool { return s.Number > stageOpening(wave) }

// isOpen reports whether hosts of a wave may start.
func (s Stage) isOpen(wave uint) bool {
	if s.Waves == 0 || s.IsLast() {
		return true
	}
	return s.Number == stageOpening(wave) && !s.Failed
}

// IsLast reports whether the last wave has begun, in which all hosts may start.
func (s Stage) IsLast() bool { return s.Waves > 0 && s.Number >= stageOpening(s.Waves) }

// isAhead reports whether a wave has not begun yet. Wave 0, of a host that is not placed, never begins.
func (s Stage) isAhead(wave uint) bool {
	if s.Waves == 0 {
		return false
	}
	return wave == 0 || stageOpening(wave) > s.Number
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

	// No stage follows the last stage, and only a promotion ends a wave that has failed its check.
	if s.Waves == 0 || s.IsLast() || s.Failed {
		return 0, false
	}
	// A host that does not count writes no stage.
	if !t.View.isCounted(t.Self) {
		return 0, false
	}

	wave, open := s.currentWave()
	isRemainingGate := func(home uint) bool { return home >= wave && waves[home-1].isGate() }
	next := s.Waves   // the first wave that must not be skipped
	pending := false  // a host that counts still needs the update
	soaking := false  // a host that counts has a pod of this version in its soak time
	hasHosts := false // the DaemonSet is placed on a member
	for _, node := range t.View.sortedNames() {
		p := t.peerOrSelf(node, self)
		staysOff := t.onlyCanaries && t.wasOffBefore(node)
		counts := t.View.isCounted(node) && !staysOff
		hasHosts = hasHosts || (p.Placed && t.isMember(node))

		// A wave with a soak time or Hold is not skipped because its hosts have no old pod.
		countsAsPlaced := counts && p.Placed
		belongsToWave := countsAsPlaced || p.Kept
		if belongsToWave && isRemainingGate(p.Home) && t.isMember(node) {
			next = min(next, p.Home)
		}
		// Nor is it skipped because its hosts are unreachable.
		if !counts {
			if t.isMissing(node) && isRemainingGate(p.Home) && !t.isDispensable(node, waves[p.Home-1]) {
				next = min(next, p.Home)
			}
			continue
		}
		// Each host that counts can keep the stage from ending.
		if !t.allowsStageEnd(p, open) {
			return 0, false
		}
		// A late failure keeps the wave open.
		if open && p.FailedLate {
			return 0, false
		}
		soaking = soaking || p.Soaking
		if p.needsUpdate() {
			pending = true
			next = min(next, max(p.Wave, wave)) // an unavailable host does not report its wave
		}
	}

	isAwaited := t.protected && (open || (s.Number == 0 && soaking))
	switch {
	case !hasHosts && !s.IsReleased():
		// No host can try the revision, as after picket stop --all. The update keeps its waves for the hosts that return.
		return 0, false
	case s.Number > 0 && t.isFinished(self) && t.othersFinished():
		// The update is over on all hosts, including excluded and reaped hosts. Hosts that join later wait for no wave.
		return stageOpening(s.Waves), true
	case !pending && !isAwaited:
		// A stage ends only while a host that counts has an older revision. But clients wait for the end of a protected wave.
		return 0, false
	case open && waves[wave-1].Hold:
		// Only a user ends this wave.
		return 0, false
	case t.isUntried(self, waves):
		// One of the wave's own hosts must first run the revision for the soak time.
		return 0, false
	case s.Number == 0 && ran:
		// The revision needs no trial, so the last wave is next.
		return stageAwaiting(s.Waves), true
	case s.Number == 0:
		// The first wave begins even if it is empty, because its selector may be misspelled.
		return s.Number + 1, true
	case open:
		// Between two waves, there is a stage in which no host may start.
		return s.Number + 1, true
	}
	return stageOpening(next), true // empty waves are skipped
}

// peerOrSelf returns self for this host, and the Peer of any other host.
func (t Turn) peerOrSelf(node string, self Peer) Peer {
	if node == t.Self {
		return self
	}
	return t.Peers[node]
}

// isUntried reports whether the open wave needs one of its own hosts to run the revision for the soak time, and none has. The first wave
// always needs that. A later wave needs it if the update continues without some of the wave's hosts.
// A relabeled host counts only if no host of the wave is left that the revision may change.
func (t Turn) isUntried(self Peer, waves []Wave) bool {
	wave, open := t.View.Stage.currentWave()
	if !open || t.View.Stage.IsLast() {
		return false
	}
	needsTrial := wave == 1
	keptSoaked := false // a relabeled host has completed the soak time
	hostsLeft := false  // the revision may still change a host of the wave
	for _, node := range t.View.sortedNames() {
		p := t.peerOrSelf(node, self)
		if p.Home != wave {
			continue
		}
		counts := t.View.isCounted(node)
		if counts && t.hasSoaked(p) {
			// One new pod is enough for the trial.
			if !p.Kept {
				return false
			}
			keptSoaked = true
			continue
		}
		isExcluded := !p.Reaped && t.isMissing(node)
		stepsAside := counts && p.SteppedAside
		switch {
		case isExcluded, stepsAside:
			// The update continues without this host, so a wave with a soak time or Hold needs the trial on another host.
			needsTrial = needsTrial || waves[wave-1].isGate()
			hostsLeft = true
		case counts && p.Placed:
			hostsLeft = true
		}
	}
	passesUnchanged := keptSoaked && !hostsLeft
	return needsTrial && !passesUnchanged
}

// isStuck reports whether the open wave is untried, and no reachable host of the wave is about to change that.
func (t Turn) isStuck(self Peer, waves []Wave) bool {
	if !t.isUntried(self, waves) {
		return false
	}
	wave, _ := t.View.Stage.currentWave()
	for _, node := range t.View.sortedNames() {
		p := t.peerOrSelf(node, self)
		if p.Home != wave || !t.View.isCounted(node) {
			continue
		}
		// A host that reports a wave abstains only until it receives the stage.
		keepsAbstaining := p.isAbstaining() && p.Wave == 0
		unable := p.Failed || p.SteppedAside || keepsAbstaining
		if !unable && !t.hasSoaked(p) {
			return false
		}
	}
	return true
}

// mayUpdateOutsideWave reports whether a host whose wave is closed may be in a turn that it began under another version. No
// stage waited for the turns of the versions between the one that wrote an inherited stage and this one.
func (t Turn) mayUpdateOutsideWave(p Peer) bool {
	if !t.View.Stage.Inherited || t.View.Stage.isOpen(p.Home) {
		return false
	}
	// Only a status for this version shows that the host is not in its turn.
	return p.Updating || p.Version != t.View.Version()
}

// isMissing reports whether the update continues without a host that may still need it: the host is excluded or reaped, and can return.
func (t Turn) isMissing(node string) bool {
	if node == t.Self || t.View.isCounted(node) || !t.isMember(node) {
		return false
	}
	p := t.Peers[node]
	mayBePlaced := p.Placed || !p.Told
	return mayBePlaced && !t.isFinished(p)
}

// isMember reports whether a host is part of the fleet, reachable or not.
func (t Turn) isMember(node string) bool { return !t.View.Roster[node].Out || t.Peers[node].Reaped }

// isFinished reports whether a host has reported for this version that it has an available current pod, or that it needs no pod.
func (t Turn) isFinished(p Peer) bool {
	hasOnlyCurrentPod := p.Done && !p.Old
	needsNothing := !p.Placed || hasOnlyCurrentPod
	return p.Told && p.Version == t.View.Version() && needsNothing
}

// allowsStageEnd reports whether a host lets the current stage end. open is whether a wave is open in that stage.
func (t Turn) allowsStageEnd(p Peer, open bool) bool {
	// A completed soak time counts even if the host has become unreachable since.
	if t.hasSoaked(p) {
		return true
	}
	// Any other host must have acknowledged the stage, and must not be in its turn.
	if !t.isUpToDate(p) || p.Updating {
		return false
	}
	// A host that abstains or is not placed does not start in this stage.
	if p.isAbstaining() {
		return true
	}
	// An open wave waits for the soak time, except that of a few failing pods, which may never complete it.
	isToleratedFailure := p.failing && t.fewFail
	waitsForSoak := open && !isToleratedFailure
	return p.Done && !waitsForSoak
}

// isUpToDate reports whether a host has acknowledged all that it is expected to.
func (t Turn) isUpToDate(p Peer) bool {
	hasVersion := p.Told && p.Version == t.View.Version()
	return p.hasAcked(t.Digest) || (t.onlyCanaries && hasVersion)
}

// hasSoaked reports whether the host's pod of this version has been available for the soak time. The version alone does not distinguish
// concurrent changes of ConfigMaps, so a reachable host must acknowledge the view. For an unreachable host the last status counts.
func (t Turn) hasSoaked(p Peer) bool {
	hasPassed := p.Placed && p.Done && !p.Soaking // a host that is not placed never reports that its pod soaks
	lastStatusCounts := p.Failed && p.Version == t.View.Version()
	statusCounts := t.isUpToDate(p) || lastStatusCounts
	return hasPassed && statusCounts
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

// isIsolated reports whether the fleet has other hosts, and none of them is reachable. With protection, a host does not count that was
// unreachable before this version, which therefore is not the cause.
func (t Turn) isIsolated() bool {
	others := false
	for _, node := range t.View.sortedNames() {
		if node == t.Self || !t.isMember(node) {
			continue
		}
		if !t.Peers[node].Failed {
			return false
		}
		others = others || !t.wasOffBefore(node)
	}
	return others
}

// wasOffBefore reports whether the DaemonSet is protected, and a host is unreachable that no update has been changing.
func (t Turn) wasOffBefore(node string) bool {
	p := t.Peers[node]
	return t.protected && p.Failed && !p.Updating && p.Version != t.View.Version()
}

// isDispensable reports whether a missing host is no reason to open its wave. No user has chosen the hosts of a percentage, which are one or
// two in a small fleet. A host that reaches only a minority may itself be cut off.
func (t Turn) isDispensable(node string, home Wave) bool {
	if home.share.Percent == 0 || home.Hold || !t.wasOffBefore(node) {
		return false
	}
	lead := 1 // of the reachable hosts
	for _, p := range t.Peers {
		if p.Failed {
			lead--
		} else {
			lead++
		}
	}
	return lead > 0
}

// isUntouched reports whether a host last reported that it is not placed, waits for its wave, or is done without a new pod, so the update
// did not break it. Such a host may be excluded although it has acknowledged the version.
func (t Turn) isUntouched(p Peer) bool {
	if t.View.Stage.Waves == 0 || p.Updating {
		return false
	}
	waitsForWave := p.Wave > 0
	hasPassedUnchanged := p.Kept && p.Done && !p.Soaking
	return !p.Placed || waitsForWave || hasPassedUnchanged
}
