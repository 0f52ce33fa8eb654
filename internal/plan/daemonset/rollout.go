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
	p.withholdFirstPod()
	p.heldByWave = p.isHeldByWave()
	if p.needsTurn() {
		p.awaitPreparation()
	}
	p.own = p.ownState()
	p.ruling = t.Rule(p.own, p.Memory, p.Said)
	p.Memory, p.Said = p.ruling.Memory, p.ruling.Said
	p.Raise, p.Blockers = p.ruling.Raise, p.ruling.Blockers
	p.Returned = t.liftable(p.ruling.Returned)
	p.awaitOverduePeers()
	if p.ruling.Pending {
		p.listExclusions()
		p.listNextHosts()
	}
	p.recordUnable()
	p.decideRollback()
}

// listExclusions sets Decision.Exclude.
func (p *planner) listExclusions() {
	if CountsUnreachable(p.view.DaemonSet) {
		return
	}
	p.Exclude = map[string]uint64{}
	for _, node := range p.ruling.Lost {
		p.Exclude[node] = p.view.Common.Roster[node].Number
	}
}

// listNextHosts sets Decision.Next, and planner.turnIsNear if this host is among them.
func (p *planner) listNextHosts() {
	t := &p.rule
	next := t.nextHosts(p.own.Old)
	mayStart := p.own.Old && !p.heldByWave && !p.awaitsWindow()
	p.turnIsNear = mayStart && slices.Contains(next, t.Self)
	next = slices.DeleteFunc(next, func(node string) bool { return node == t.Self || t.Peers[node].Updating })
	p.Next = next[:min(len(next), maxDirectRecipients)]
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
	present := StartupState{p.view.Common.Version(), p.view.Common.Roster[p.self.Node.Name].Number}
	hasOldPod := slices.ContainsFunc(p.livePods(), func(pod Pod) bool { return !p.isCurrent(pod) })
	reported, hasPod := p.reportedPod()
	own := SelfState{
		Placed:   p.placement.ShouldRun,
		Old:      hasOldPod || p.firstPod.code != CodeNone,
		Stuck:    p.attempt.isStuck(),
		ShowsOld: hasPod && !p.isCurrent(reported),
		Unsure:   p.startup == present,
		LostDisk: p.lostDisk,
	}
	switch {
	case p.heldByWave:
		own.Aside = true
	case !p.needsTurn(): // it neither wants a turn nor abstains
	case p.failsToPrepare():
		own.Aside = true
	default:
		own.Wants = !p.isPaused() && p.isPrepared()
	}
	return own
}

// needsTurn reports whether the host has one available pod of an older revision, and the DaemonSet lets it replace that pod.
func (p *planner) needsTurn() bool {
	if !p.placement.ShouldRun || p.Memory.Updating {
		return false
	}
	pod, isAvailable := p.attempt.soleAvailablePod()
	if !isAvailable || p.isCurrent(pod) {
		return false
	}
	// The pod may yet be relabeled.
	if pod.Undecided {
		return false
	}
	ds := p.view.DaemonSet
	if isOnDelete(ds) || p.awaitsWindow() {
		return false
	}
	return !usesSurge(ds) || p.canSurge()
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
	s := &w.Status
	// A host that only loses its pod belongs to the wave that it reports.
	home := w.Wave
	if s.Code == CodeRemoval {
		home = s.reportedWave()
	}
	// The host's own Updated may refer to an earlier version.
	hasRevision := s.Revision == revision
	isUpdated := s.Updated && hasRevision
	hasOldPod := s.HasPod && !isUpdated
	awaitsFirstPod := s.AwaitsFirstPod()
	needsPod := hasOldPod || awaitsFirstPod
	// A status without a pod names no revision.
	mayHaveRevision := hasRevision || !s.HasPod
	return Peer{
		Told:         w.Told,
		View:         s.View,
		Version:      Version{uint64(max(s.Generation, 0)), s.Tag},
		Placed:       s.Placed,
		Aside:        s.Aside,
		Available:    s.Available,
		Updating:     s.Updating,
		Stuck:        s.haltsUpdate(),
		Done:         s.Updated && s.Available && !s.Updating,
		Kept:         s.Placed && s.Kept,
		Old:          needsPod && !w.Reaped,
		Soaking:      s.Code.isSoak(),
		Wave:         w.awaitedWave(),
		Home:         home,
		Reaped:       w.Reaped,
		FailedLate:   s.failedLate() && mayHaveRevision,
		SteppedAside: s.hasSteppedAside(),
		Failed:       w.Failed,
		failing:      s.Placed && s.Updated && s.Verdict.isFailure(),
		absent:       awaitsFirstPod,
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
		isUpdatedSelf := node == t.Self && !self
		if isUpdatedSelf || !t.View.isCounted(node) {
			continue
		}
		p := t.Peers[node]
		acknowledged := node != t.Self && p.hasAcked(t.Digest)
		placed += int(oneIf(acknowledged && p.Placed))
		needsNoTurn := p.Done || p.isAbstaining()
		if acknowledged && needsNoTurn {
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
	case p.own.Aside, p.awaitsWindow() && p.failsToPrepare():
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
	if code == CodeUnavailable || code == CodeHalted || code == CodeUpdating {
		s := p.others[nodes[0]].Status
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
