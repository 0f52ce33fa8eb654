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
	m, ds, update := &p.Memory, p.view.DaemonSet, p.updateID()
	if m.UnableFor != update || Paused(ds) || !rollsBack(ds) || latestOf(m.Unable, m.OthersUnable).After(p.now) {
		m.Unable, m.OthersUnable = time.Time{}, time.Time{}
	}
	if !Paused(ds) && rollsBack(ds) {
		m.Unable, m.OthersUnable = p.unableSince(), p.othersUnableSince()
	}
	m.UnableFor = ""
	if !m.Unable.IsZero() || !m.OthersUnable.IsZero() {
		m.UnableFor = update
	}
}

// unableSince returns since when this host has tried in vain to create the pod of the current revision; zero if it has not failed.
func (p *planner) unableSince() (since time.Time) {
	switch {
	case !p.own.Old || p.isPrepared() || p.awaitsWindow() || p.hasHostFault():
		return since
	case !p.Memory.Unable.IsZero() || p.prepareFailure().code == CodeNone:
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
		switch s := &w.Status; {
		case !s.isUnable() || w.Failed || w.Reaped:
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
	kept := slices.ContainsFunc(p.livePods(), p.view.isKept)
	waits := p.heldByWave && !p.hasCurrentPod()
	return !p.Memory.Updating && (kept || waits || !p.placement.ShouldRun || p.hasHostFault())
}

func (p *planner) hasHostFault() bool { return isHostFault(p.prepareFailure().detail) }

// isUnable reports whether the host cannot create the next pod, for a reason that the revision may have caused.
func (s *Status) isUnable() bool { return s.Aside && s.Code == CodeAside && !isHostFault(s.Detail) }

func isHostFault(reason string) bool {
	return reason == reasons.NotStarted || reason == reasons.ContainerdUnavailable
}

// isUncreatable reports whether a door has to roll back because no host could create the next pod within the progress deadline. The first
// host that tried rolls back at once, the others after rollbackDelay. A host that reaches only a minority of the fleet does not roll back:
// the network may be the cause, and the other hosts may run the revision.
func (p *planner) isUncreatable() bool {
	observes, since := p.onlyObserves(), earliest(p.Memory.Unable, p.Memory.OthersUnable)
	if since.IsZero() || !observes && (!p.own.Aside || p.prepareFailure().code == CodeNone) {
		return false
	}
	limit, tried := progressDeadline(p.view.DaemonSet), !observes
	hosts, unreachable := 1, 0
	for node, w := range p.others {
		hosts += int(oneIf(!w.Reaped))
		switch s := w.Status; {
		case w.Reaped:
		case w.Failed || !p.view.Common.isCounted(node):
			unreachable++
		case s.View == p.view.Digest && s.Kept && !s.Updating:
		case s.View != p.view.Digest || s.Placed && s.Available && (!s.Aside || s.Updated) || s.Updating || s.hasSteppedAside():
			return false // it may be able to create the pod, or has done so
		case s.Code.namesWave(): // it does not try yet
		case s.Aside && (observes || orderByName(node, p.self.Node.Name)):
			limit, tried = progressDeadline(p.view.DaemonSet)+rollbackDelay, tried || s.isUnable()
		}
	}
	// A host of the open wave must have failed to create the pod, and most hosts must be reachable.
	return tried && 2*unreachable < hosts && p.hasPassed(since.Add(limit))
}
