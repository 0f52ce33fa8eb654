package daemonset

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/window"
)

// Outside its maintenance window, a host waits in its place: it does not want its turn, and does not abstain. The window is no part of the
// view, and no status mentions it, so it opens and closes without traffic. Receivers derive the reason.

// awaitsWindow reports whether the window keeps this host from replacing a pod of an older revision.
func (p *planner) awaitsWindow() bool {
	isHeld := func(pod Pod) bool { return !p.isCurrent(pod) && p.view.Window.Holds(pod.Revision) }
	return !p.Memory.Updating && slices.ContainsFunc(p.livePods(), isHeld)
}

// isReplacing reports whether the host has begun to replace its pod, which the window does not interrupt.
func (p *planner) isReplacing() bool {
	replacesOutsideTurn := p.attempt.hasDeadline() && p.Memory.Watch.Revision == p.view.Revision
	return p.Memory.Updating || replacesOutsideTurn
}

// windowRevision returns the earlier revision from which a missing pod is created while the window is closed; "" if there is none. That is
// the revision that the host ran last. A new host follows the others, until one of them has taken its turn.
func (p *planner) windowRevision() string {
	revision := p.Memory.Last
	if !p.view.Window.Closed || isOnDelete(p.view.DaemonSet) {
		return ""
	}
	// The update has reached this host.
	if p.isReplacing() || revision == p.view.Revision {
		return ""
	}
	if !slices.Contains(p.view.Earlier, revision) {
		hasTakenTurn := func(s *Status) bool { return s.isAvailableWherePlaced() && s.Revision == p.view.Revision && !s.Kept }
		if p.anyOther(hasTakenTurn) {
			return ""
		}
		revision = p.mostCommonRevision(0)
	}
	if !p.view.Window.Holds(revision) {
		return ""
	}
	return revision
}

// awaitsFleetRevision reports whether a new host cannot tell yet which revision the other hosts run while the window is closed.
func (p *planner) awaitsFleetRevision() bool {
	isNewHost := p.Memory.Last == "" && !p.Memory.Updating
	fleetMayBeHeld := p.view.Window.Closed && len(p.view.Earlier) > 0
	if !isNewHost || !fleetMayBeHeld {
		return false
	}
	for _, w := range p.others {
		if w.Status.isAvailableWherePlaced() {
			return false
		}
	}
	return p.summarizePeers().unknown
}

func hasWindow(ds *appsv1.DaemonSet) bool { return ds.Annotations[window.Annotation] != "" }

// isOld reports whether the host has a pod that the update has yet to replace, or waits for its first pod.
func (s *Status) isOld() bool {
	hasOldPod := s.hasPlacedPod() && !s.Updated
	return hasOldPod || s.AwaitsFirstPod()
}

// addWindow sets CodeWindow in the statuses of the hosts that would otherwise seem to wait for other hosts.
func (c WaveProgress) addWindow(statuses []Status) {
	for i := range statuses {
		s := &statuses[i]
		isHeld := s.isOld() && !s.Updating && c.Window.Holds(s.Revision)
		hasNoOtherReason := s.Code == CodePreparing || s.WaitsForTurn()
		if isHeld && hasNoOtherReason {
			s.Code, s.Detail, s.Reason = CodeWindow, c.Window.Message, ""
		}
	}
}

// awaitsWindow reports whether nothing happens in the update until the window opens. state is that of the current wave.
func (c WaveProgress) awaitsWindow(statuses []Status, state string) bool {
	if !c.Window.Closed || state == reasons.Soaking {
		return false
	}
	proceeds := func(s *Status) bool {
		mayStart := s.isOld() && !c.Window.Holds(s.Revision)
		return s.Silent == "" && (s.Updating || mayStart)
	}
	waits := func(s *Status) bool { return s.Silent == "" && s.isOld() }
	return anyStatus(statuses, waits) && !anyStatus(statuses, proceeds)
}
