package daemonset

import (
	"slices"
	"time"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// This file decides when a revision has failed because no host can create its pod.

// recordUnable maintains Memory.Unable and Memory.OthersUnable. They ignore views and versions, so that neither a host that joins nor a
// write that keeps the revision restarts the deadline.
func (p *planner) recordUnable() {
	m, update := &p.Memory, p.updateID()
	canFail := rollsBack(p.view.DaemonSet) && !p.isPaused()
	stillApplies := m.UnableFor == update && !p.isFuture(m.Unable, m.OthersUnable)
	if !canFail || !stillApplies {
		m.Unable, m.OthersUnable = time.Time{}, time.Time{}
	}
	if canFail {
		if p.triesToPrepare() {
			p.awaitPreparation()
		}
		p.awaitHostFault()
		m.Unable = p.unableSince()
		m.OthersUnable = p.othersUnableSince()
	}
	m.UnableFor = ""
	if !m.Unable.IsZero() || !m.OthersUnable.IsZero() {
		m.UnableFor = update
	}
}

// triesToPrepare reports whether this host needs the next pod now, and has not prepared it.
func (p *planner) triesToPrepare() bool { return p.own.Old && !p.isPrepared() && !p.awaitsWindow() }

// unableSince returns since when this host has tried in vain to create the pod of the current revision; zero if it has not failed.
func (p *planner) unableSince() (since time.Time) {
	if !p.triesToPrepare() || p.hasHostFault() {
		return since
	}
	// A new try does not begin the deadline again.
	if !p.Memory.Unable.IsZero() || !p.failsToPrepare() {
		return p.Memory.Unable
	}
	return slices.MaxFunc(p.warm, func(a, b Warm) int { return a.Since.Compare(b.Since) }).Since
}

// othersUnableSince returns since when this host, which does not try, has known of a host that cannot create the pod. The status of a host
// that has not acted on this version yet only keeps the time.
func (p *planner) othersUnableSince() (since time.Time) {
	if !p.onlyObserves() {
		return since
	}
	for _, w := range p.others {
		s := &w.Status
		switch {
		case !s.isUnable() || w.Failed || w.Reaped: // it is no evidence
		case !p.Memory.OthersUnable.IsZero():
			return p.Memory.OthersUnable
		case !isBehind(p.view.DaemonSet, s):
			return p.now
		}
	}
	return since
}

// onlyObserves reports whether this host does not try to create the pod: it is relabeled, waits for its wave, is not placed, or has a
// fault of its own. That may be true of all doors.
func (p *planner) onlyObserves() bool {
	if p.Memory.Updating {
		return false
	}
	return p.needsNoNewPod() || p.hasHostFault()
}

// needsNoNewPod reports whether this host is relabeled, waits for its wave, or is not placed.
func (p *planner) needsNoNewPod() bool {
	isRelabeled := slices.ContainsFunc(p.livePods(), p.view.isKept)
	waitsForWave := p.heldByWave && !p.hasCurrentPod()
	return isRelabeled || waitsForWave || !p.placement.ShouldRun
}

// awaitHostFault requests a plan for when a fault of this host would make it an observer.
func (p *planner) awaitHostFault() {
	if !p.Memory.Updating && !p.needsNoNewPod() {
		p.awaitPreparation()
	}
}

func (p *planner) hasHostFault() bool { return isHostFault(p.prepareFailure().detail) }

// isUnable reports whether the host cannot create the next pod, for a reason that the revision may have caused.
func (s *Status) isUnable() bool { return s.Aside && s.Code == CodeAside && !isHostFault(s.Detail) }

func isHostFault(reason string) bool {
	return reason == reasons.NotStarted || reason == reasons.ContainerdUnavailable
}

// uncreatableAt returns when a door has to roll back because no host could create the next pod within the progress deadline. ok is false
// if that time does not run. The first host that tried rolls back at the deadline, the others after rollbackDelay.
func (p *planner) uncreatableAt() (at time.Time, ok bool) {
	since := earliest(p.Memory.Unable, p.Memory.OthersUnable)
	if since.IsZero() {
		return at, false
	}
	observes := p.onlyObserves()
	failsNow := p.own.Aside && p.failsToPrepare()
	if !observes && !failsNow {
		return at, false
	}
	hasTried, isFirst := !observes, true
	hosts, unreachable, offBefore := 1, 0, 0
	for node, w := range p.others {
		if w.Reaped {
			continue
		}
		hosts++
		s := &w.Status
		switch {
		case w.Failed || !p.view.Common.isCounted(node):
			unreachable++
			offBefore += int(oneIf(p.rule.wasOffBefore(node)))
		case p.view.mayCreatePod(s):
			return at, false
		case s.Kept, s.Code.namesWave(), !s.Aside: // it does not try
		case observes, orderByName(node, p.self.Node.Name):
			isFirst = false
			hasTried = hasTried || s.isUnable()
		}
	}
	// A host that reaches only a minority does not roll back: the network may be the cause, and the other hosts may run the revision.
	reachesMajority := 2*unreachable < hosts
	otherHalfWasOff := 2*unreachable == hosts && offBefore == unreachable
	reachesEnough := reachesMajority || otherHalfWasOff
	at = p.deadlineAfter(since)
	if !isFirst {
		at = at.Add(rollbackDelay)
	}
	return at, hasTried && reachesEnough
}

// mayCreatePod reports whether another host may be able to create the pod of the current revision, or has done so.
func (v *View) mayCreatePod(s *Status) bool {
	// It has not acted on this view yet, or is in its turn.
	if s.View != v.Digest || s.Updating {
		return true
	}
	// A relabeled pod shows nothing.
	if s.Kept {
		return false
	}
	// It has prepared the pod.
	if s.hasSteppedAside() {
		return true
	}
	reportsNoObstacle := !s.Aside || s.Updated
	return s.isAvailableWherePlaced() && reportsNoObstacle
}
