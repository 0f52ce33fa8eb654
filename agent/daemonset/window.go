package daemonset

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/spec/window"
)

// Outside its maintenance window, a host waits in its place: it does not want its turn, and does not abstain. The window is no part of the
// view, and no status mentions it, so it opens and closes without traffic. Receivers derive the reason.

// awaitsWindow reports whether the window keeps this host from replacing a pod of an older revision.
func (p *planner) awaitsWindow() bool {
	return !p.Memory.Updating && slices.ContainsFunc(p.livePods(), func(pod Pod) bool { return !p.isCurrent(pod) && p.view.Window.Holds(pod.Revision) })
}

// isReplacing reports whether the host has begun to replace its pod, which the window does not interrupt.
func (p *planner) isReplacing() bool {
	return p.Memory.Updating || p.attempt.hasDeadline() && p.Memory.Watch.Revision == p.view.Revision
}

// windowRevision returns the earlier revision from which a missing pod is created while the window is closed; "" if there is none. That is
// the revision that the host ran last. A new host follows the others, until one of them has taken its turn.
func (p *planner) windowRevision() string {
	revision := p.Memory.Last
	if !p.view.Window.Closed || isOnDelete(p.view.DaemonSet) || p.isReplacing() || revision == p.view.Revision {
		return ""
	}
	if !slices.Contains(p.view.Earlier, revision) {
		for _, w := range p.others {
			if s := w.Status; s.isAvailableWherePlaced() && s.Revision == p.view.Revision && !s.Kept && !w.Reaped {
				return ""
			}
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
	if !p.view.Window.Closed || p.Memory.Last != "" || p.Memory.Updating || len(p.view.Earlier) == 0 {
		return false
	}
	for _, w := range p.others {
		if w.Status.isAvailableWherePlaced() {
			return false
		}
	}
	if !p.attempt.awaitsStatuses() {
		return false
	}
	p.wakeAt(p.now.Add(time.Second))
	return true
}

func hasWindow(ds *appsv1.DaemonSet) bool { return ds.Annotations[window.Annotation] != "" }

// isOld reports whether the host has a pod that the update has yet to replace, or waits for its first pod.
func (s *Status) isOld() bool { return s.Placed && s.HasPod && !s.Updated || s.awaitsFirstPod() }

// addWindow sets CodeWindow in the statuses of the hosts that would otherwise seem to wait for other hosts.
func (c WaveProgress) addWindow(statuses []Status) {
	for i := range statuses {
		if s := &statuses[i]; s.isOld() && !s.Updating && c.Window.Holds(s.Revision) && (s.Code == CodePreparing || s.WaitsForTurn()) {
			s.Code, s.Detail, s.Reason = CodeWindow, c.Window.Message, ""
		}
	}
}

// awaitsWindow reports whether nothing happens in the update until the window opens. state is that of the current wave.
func (c WaveProgress) awaitsWindow(statuses []Status, state string) bool {
	proceeds := func(s *Status) bool {
		return s.Silent == "" && (s.Updating || s.isOld() && !c.Window.Holds(s.Revision))
	}
	return c.Window.Closed && state != WaveSoaking && !anyStatus(statuses, proceeds) &&
		anyStatus(statuses, func(s *Status) bool { return s.Silent == "" && s.isOld() })
}
