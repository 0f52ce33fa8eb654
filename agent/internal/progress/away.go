package progress

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/internal/spec/wavecheck"
)

// hostsAway describes the selected hosts that are unreachable, if the update has nothing left to do on the others. sum is the result of
// daemonset.Sum for the notable statuses.
func (m *Manager) hostsAway(d *specs.Entry, sum appsv1.DaemonSetStatus, notable []daemonset.Status) daemonset.HostsAway {
	isBlocked := statusof.DaemonSet(sum, daemonset.ConditionBlocked).Status == corev1.ConditionTrue
	if isBlocked || awaitsCheck(d) {
		return daemonset.HostsAway{}
	}

	var away []string
	anyLost := false
	for i := range notable {
		s := &notable[i]
		switch {
		case s.Silent == "" && isDone(s):
			// The host needs nothing.
		case s.Silent == "", s.Updating:
			return daemonset.HostsAway{}
		case m.isSelected(d, s):
			away = append(away, s.Node)
			anyLost = anyLost || hasNewPod(d, s)
		}
	}
	slices.Sort(away)

	done := int(sum.NumberAvailable)
	switch {
	case len(away) == 0:
		return daemonset.HostsAway{}
	case done < len(away):
		message := fmt.Sprintf("this host reaches only %d of the %d selected hosts. Unreachable: %s", done, done+len(away), daemonset.Named(away))
		return daemonset.HostsAway{Reason: reasons.MostHostsAway, Message: message}
	case anyLost:
		return daemonset.HostsAway{Reason: reasons.LostAfterUpdate, Message: "all reachable hosts are up to date. Unreachable: " + daemonset.Named(away)}
	}
	message := "all reachable hosts are up to date. These hosts will catch up when they return: " + daemonset.Named(away)
	return daemonset.HostsAway{Reason: reasons.WillCatchUp, Message: message}
}

// awaitsCheck reports whether the open wave has yet to pass its check. A protected wave ends when it has.
func awaitsCheck(d *specs.Entry) bool {
	round := d.LastCheck()
	return round != nil && (protect.IsOn(d.Object.Annotations) || round.Outcome != wavecheck.Passed)
}

// isDone reports whether a reachable host needs no pod, or has a new pod that has passed its soak time.
func isDone(s *daemonset.Status) bool {
	hasPassed := s.Updated && s.Available && s.Code == daemonset.CodeNone
	return !s.Updating && (hasPassed || !s.Placed)
}

// hasNewPod reports whether an unreachable host has had a pod of the current version, which may therefore be the cause.
func hasNewPod(d *specs.Entry, s *daemonset.Status) bool {
	return !s.Unheard && s.Tag == d.Common.Version().Tag && s.HasPod && s.Updated
}

// isSelected judges by its Node a host that has missed the current version.
func (m *Manager) isSelected(d *specs.Entry, s *daemonset.Status) bool {
	if s.Placed || !s.Unheard {
		return s.Placed
	}
	node := m.NodeObject(s.Node)
	return node != nil && daemonset.Place(d.Object, nodes.ForPlacement(node)).ShouldRun
}
