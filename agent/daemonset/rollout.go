package daemonset

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// This file builds the inputs of the rule in turn.go, and acts on its result.

const (
	// minPreparingHosts is the minimum number of hosts that prepare their next pod. Preparing takes longer than a turn.
	minPreparingHosts = 4
	// maxDirectRecipients limits the hosts that get the status directly. Each needs a connection, and all hosts may be next.
	maxDirectRecipients = 64
	// abstainAfter is how long the next pod must have an error before its host abstains: containerd may only be restarting.
	abstainAfter = 5 * time.Second
	// rollbackDelay is how long the other doors wait for the stuck host, which may be a plain host, to write the rollback.
	rollbackDelay = 5 * time.Second
)

// applyRule decides what this host saves and acknowledges, whether it raises its roster entry, and whether its turn has come.
func (p *planner) applyRule() {
	p.attempt.onPlan(p.earlierRevisionHere)
	p.endGatedTurn()
	p.attempt.onObserved()
	t := p.newTurn()
	p.rule = t
	p.beginMissedAttempt()
	p.recordSoakState()
	p.recordHalt()
	p.awaitFirstPod()
	p.own = p.ownState()
	p.ruling = t.Rule(p.own, p.Memory, p.Said)
	p.Memory, p.Said, p.Raise, p.Blockers = p.ruling.Memory, p.ruling.Said, p.ruling.Raise, p.ruling.Blockers
	p.Returned = t.liftable(p.ruling.Returned)
	if p.ruling.Pending && !CountsUnreachable(p.view.DaemonSet) {
		p.Exclude = map[string]uint64{}
		for _, node := range p.ruling.Lost {
			p.Exclude[node] = t.View.Roster[node].Number
		}
	}
	if p.ruling.Pending {
		p.Next = t.nextHosts(p.own.Old)
		p.turnIsNear = p.own.Old && !p.heldByWave && !p.awaitsWindow() && slices.Contains(p.Next, t.Self)
		p.Next = slices.DeleteFunc(p.Next, func(node string) bool { return node == t.Self || t.Peers[node].Updating })
		p.Next = p.Next[:min(len(p.Next), maxDirectRecipients)]
	}
	p.recordUnable()
	p.Rollback = rollsBack(p.view.DaemonSet) && (p.hasStuckHost() || p.isUncreatable() || p.hasFailedCheck())
}

// beginMissedAttempt reports a pod of a pending update that has no attempt.
func (p *planner) beginMissedAttempt() {
	live := p.livePods()
	if len(live) != 1 || isOnDelete(p.view.DaemonSet) || p.attempt.phase() != phaseIdle {
		return
	}
	if p.view.isNew(live[0]) && p.rule.othersNeedUpdate() {
		p.attempt.onFound(live[0])
	}
}

// ownState returns this host's own state for the rule.
func (p *planner) ownState() SelfState {
	now := StartupState{p.view.Common.Version(), p.view.Common.Roster[p.self.Node.Name].Number}
	own := SelfState{Placed: p.placement.ShouldRun, Old: p.firstPod.code != CodeNone, Unsure: p.startup == now, LostDisk: p.lostDisk}
	live := p.livePods()
	for _, pod := range live {
		own.Old = own.Old || !p.isCurrent(pod)
	}
	ds := p.view.DaemonSet
	own.Stuck = p.attempt.isStuck()
	turn := own.Placed && len(live) == 1 && own.Old && p.attempt.isAvailable(live[0]) && !isOnDelete(ds) && (!usesSurge(ds) || p.canSurge())
	if turn && !p.Memory.Updating && !live[0].Undecided && !p.awaitsWindow() {
		own.Aside = p.prepareFailure().code != CodeNone
		own.Wants = !own.Aside && !Paused(ds) && p.isPrepared()
	}
	if p.heldByWave = p.isHeldByWave(); p.heldByWave {
		own.Aside, own.Wants = true, false
	}
	return own
}

func (pod Pod) isLive() bool { return !pod.Terminating && !pod.isFinished() }

func (pod Pod) isFinished() bool {
	return pod.Phase == corev1.PodFailed || pod.Phase == corev1.PodSucceeded
}

// newTurn returns the arguments for the rule.
func (p *planner) newTurn() Turn {
	ds := p.view.DaemonSet
	t := Turn{
		Self: p.self.Node.Name, View: p.view.Common, Digest: p.view.Digest, Peers: p.peers, Before: orderByName,
		AcksJoins: CountsUnreachable(ds), protected: p.isProtected(),
		Budget: func(placed int) int {
			maxUnavailable, maxSurge := updateBudget(ds, placed)
			return max(maxUnavailable, maxSurge)
		},
	}
	if len(p.view.Waves) > 0 {
		t.Overdue = p.isOverdue
	}
	if t.Peers == nil {
		t.Peers = make(map[string]Peer, len(p.others))
		for node, w := range p.others {
			t.Peers[node] = w.Peer(p.view.Revision)
		}
	}
	return t
}

// orderByName is the order of the hosts' turns.
func orderByName(a, b string) bool { return a < b }

// Peer returns the fields of another host's status that the rule reads. revision is the current one.
func (w PeerStatus) Peer(revision string) Peer {
	s, home := w.Status, w.Wave
	if s.Code == CodeRemoval {
		home = s.reportedWave()
	}
	absent := s.awaitsFirstPod()
	return Peer{
		Told: w.Told, View: s.View, Version: Version{uint64(max(s.Generation, 0)), s.Tag}, Placed: s.Placed, Aside: s.Aside, Available: s.Available,
		Updating: s.Updating, Stuck: s.haltsUpdate(), Done: s.Updated && s.Available && !s.Updating,
		Old: (s.HasPod && (!s.Updated || s.Revision != revision) || absent) && !w.Reaped, absent: absent, Soaking: s.Code.isSoak(),
		Wave: w.awaitedWave(), Home: home, Reaped: w.Reaped, Failed: w.Failed, SteppedAside: s.hasSteppedAside(),
		Kept: s.Placed && s.Kept, FailedLate: s.failedLate() && (s.Revision == revision || !s.HasPod),
		failing: s.Placed && s.Updated && s.Verdict.isFailure(),
	}
}

// nextHosts returns the first hosts that are not updated, in the order of their turns: twice the budget, but at least minPreparingHosts.
// self is whether this host still needs the update.
func (t Turn) nextHosts(self bool) []string {
	names := t.View.sortedNames()
	most := func(placed int) int { return max(2*t.Budget(placed), minPreparingHosts) }
	limit := most(len(names)) // the number of placed hosts is not known yet
	var waiting []string
	placed := 1
	for _, node := range names {
		if !t.View.isCounted(node) || node == t.Self && !self {
			continue
		}
		p := t.Peers[node]
		acknowledged := node != t.Self && p.hasAcked(t.Digest)
		placed += int(oneIf(acknowledged && p.Placed))
		if acknowledged && (p.Done || p.isAbstaining()) {
			continue
		}
		at, _ := slices.BinarySearchFunc(waiting, node, func(a, b string) int { return int(oneIf(t.Before(b, a)) - oneIf(t.Before(a, b))) })
		if at < limit {
			waiting = slices.Insert(waiting, at, node)
			waiting = waiting[:min(len(waiting), limit)]
		}
	}
	return waiting[:min(len(waiting), most(placed))]
}

// blockingCause returns why the host's available pod of an older revision is kept; zero if it may be replaced now.
func (p *planner) blockingCause() cause {
	r := p.ruling
	switch {
	case p.heldByWave:
		return p.waveReason()
	case p.own.Aside, p.awaitsWindow() && p.prepareFailure().code != CodeNone:
		return p.prepareFailure()
	case p.isPaused():
		return cause{code: CodePaused}
	case !p.own.Wants:
		return cause{code: CodePreparing}
	case r.Raise:
		return cause{code: CodeRaising}
	case len(r.Returned) > 0:
		return p.waitCause(CodeReturned, r.Returned...)
	case r.Start:
		return cause{}
	case r.Halted != "":
		return p.waitCause(CodeHalted, r.Halted)
	case r.Stranger != "" && len(r.Blockers) == 0:
		return p.waitCause(CodeStranger, r.Stranger)
	}
	return p.blockedBy(r.Blockers)
}

// blockedBy returns the most serious reason for waiting, with the hosts that have that reason.
func (p *planner) blockedBy(blockers []Blocker) cause {
	for _, code := range []Code{CodeFailed, CodeUnavailable, CodeUpdating, CodeUnheard, CodeReturned, CodeUnacknowledged, CodeBefore} {
		var nodes []string
		for _, b := range blockers {
			if b.Why == code {
				nodes = append(nodes, b.Node)
			}
		}
		if len(nodes) > 0 {
			return p.waitCause(code, nodes...)
		}
	}
	return cause{code: CodeRaising} // this host itself does not count in the roster
}

// moreHostsSeparator separates the first awaited host from the number of the others; maxFirstHostName then limits that host's name.
const (
	moreHostsSeparator = " +"
	maxFirstHostName   = maxDetail - len(moreHostsSeparator+"1000")
)

// waitCause returns a cause that lists other hosts. localDetail is the first host's own reason.
func (p *planner) waitCause(code Code, nodes ...string) cause {
	why := cause{code: code, detail: waitDetail(nodes)}
	if s := p.others[nodes[0]].Status; code == CodeUnavailable || code == CodeHalted || code == CodeUpdating {
		why.localDetail = shortenText(s.Explain(p.view.DaemonSet.Name), maxReason)
	}
	return why
}

// waitDetail returns the first of the hosts, and the number of the others.
func waitDetail(nodes []string) string {
	if more := len(nodes) - 1; more > 0 {
		return fmt.Sprint(shortenText(nodes[0], maxFirstHostName), moreHostsSeparator, more)
	}
	return nodes[0]
}

// hasStuckHost reports whether a door has to roll back because this host is stuck, or another host has been stuck for rollbackDelay.
func (p *planner) hasStuckHost() bool {
	if p.own.Stuck && p.attempt.blamesRevision() {
		return true
	}
	for _, node := range sortedKeys(p.others) {
		s := p.others[node].Status
		ignoresRoster := s.failedLate() || !p.ruling.Pending // once no old pod is left, hosts do not acknowledge its changes
		current := s.View == p.view.Digest || ignoresRoster && p.rule.Peers[node].Version == p.view.Common.Version()
		if !s.haltsUpdate() || !current || !s.allowsRollback() {
			continue
		}
		at := s.Since.Add(rollbackDelay)
		if !p.now.Before(at) || at.After(p.now.Add(2*rollbackDelay)) { // or its clock is ahead
			return true
		}
		p.wakeAt(at)
	}
	return false
}

// hasFailedCheck reports whether a door has to roll back because the open wave has failed its check.
func (p *planner) hasFailedCheck() bool {
	return p.view.Common.Stage.Failed && p.hasPendingUpdate() && !p.isPaused()
}
