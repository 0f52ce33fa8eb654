package daemonset

import (
	"time"

	"github.com/picketd/picket/internal/protocol/trial"
)

// A question, such as hasPassed or isAvailable, has no effect. So a rule that waits for a time also requests the plan for that time, in a
// statement of its own: with wakeAt, or with a function whose name begins with the verb "await". This file has those that several rules
// share. TestQuestionsSetNoTimer checks the separation.

// wakeAt requests another call of Plan by t. A time that has passed has no effect.
func (s *situation) wakeAt(t time.Time) {
	if !s.hasPassed(t) {
		s.wakeUp = earliest(s.wakeUp, t)
	}
}

// wakeAfter requests another call of Plan within a duration.
func (s *situation) wakeAfter(d time.Duration) { s.wakeAt(s.now.Add(d)) }

// awaitAvailable requests a plan for when a ready pod counts as available.
func (a *attempt) awaitAvailable(pod Pod) {
	if pod.Ready {
		a.wakeAt(a.availableAt(pod))
	}
}

// awaitSolePod requests a plan for when soleAvailablePod finds a pod.
func (a *attempt) awaitSolePod() {
	live := a.livePods()
	if len(live) == 1 {
		a.awaitAvailable(live[0])
	}
}

// awaitFailure requests a plan for when a pod that stays not ready counts as failing.
func (a *attempt) awaitFailure(pod Pod) {
	if !pod.Ready && !a.crashes(pod) {
		a.wakeAt(a.failingAt(pod))
	}
}

// awaitSoakEnd requests a plan for when an available pod has completed its soak time.
func (a *attempt) awaitSoakEnd(pod Pod) {
	end := a.soakEnd(pod)
	if !a.hasPassed(end) {
		a.wakeAt(end)
		return
	}
	if !a.lacksContactAfter(end) {
		return
	}
	a.wakeAt(end.Add(usualContactDelay))
	a.wakeAt(a.earliestSoakEnd(pod))
	// The next contact is near, and causes no plan.
	if a.hasContact() {
		a.wakeAfter(time.Second)
	}
}

// awaitStatuses requests a plan while the summary of the peers is incomplete, because the status of a host that is done causes no plan.
func (a *attempt) awaitStatuses() {
	if a.peers().unknown {
		a.wakeAfter(probationTime)
	}
}

// awaitWitness requests a plan while a pod is excused only because the statuses of some peers are missing.
func (a *attempt) awaitWitness() {
	if a.needsWitness() && !a.peers().hasWitness {
		a.awaitStatuses()
	}
}

// awaitOldPods requests a plan for when the state of the old pods changes without a new status.
func (a *attempt) awaitOldPods() { a.wakeAt(a.peers().recheck) }

// awaitStatusChange requests a plan for when this host's status changes by time alone.
func (p *planner) awaitStatusChange() {
	s, a := &p.Status, &p.attempt
	if pod, ok := p.soakingPodOfClosedWave(); ok {
		a.awaitSoakEnd(pod)
	}
	pod, hasPod := p.reportedPod()
	if !hasPod || s.Terminating {
		return
	}
	a.awaitAvailable(pod)
	if !s.Placed {
		return
	}
	if p.isProtected() {
		a.awaitFailure(pod)
	}
	if s.Trial.Health.Has(trial.Restored) {
		p.wakeAt(a.restoredPodObservedUntil())
	}
	// Without a deadline, the status has the pod's time of failure only if the pod is not excused.
	startsWithoutDeadline := a.phase() == phaseStarting && !a.hasDeadline()
	if startsWithoutDeadline && !s.Ready {
		a.awaitWitness()
	}
	if s.Code == CodeSoaking {
		a.awaitSoakEnd(pod)
	}
}

// awaitOverduePeers requests a plan for when the first unavailable pod of a later wave stops counting against this host's budget.
func (p *planner) awaitOverduePeers() {
	// The rule counts no peers while a host has to raise its entry.
	mustRaise := p.view.Common.Excluded(p.rule.Self) && p.ruling.Raise
	waitsForBudget := p.own.Wants && !mustRaise && len(p.ruling.Returned) == 0
	if !waitsForBudget || len(p.view.Waves) == 0 {
		return
	}
	for node, peer := range p.rule.Peers {
		isDown := peer.Placed && !peer.Available && !peer.Failed
		abstains := peer.Aside && !peer.Updating && peer.hasAcked(p.view.Digest)
		if !isDown || !abstains || !p.view.Common.isCounted(node) {
			continue
		}
		s := p.others[node].Status
		if s.hasUnreadyPod() {
			p.wakeAt(p.deadlineAfter(s.Since))
		}
	}
}
