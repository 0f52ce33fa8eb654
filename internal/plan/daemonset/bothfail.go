package daemonset

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// bothFailCondition returns failure.ConditionBothFail; none unless a rollback has not helped. desired counts the placed hosts.
func bothFailCondition(ds *appsv1.DaemonSet, desired int32, statuses []Status) []appsv1.DaemonSetCondition {
	if !revisionmeta.HasFailed(ds) {
		return nil
	}
	var failing, ofRestored int32
	hasRestored := false
	for i := range statuses {
		s := &statuses[i]
		if s.isFailing() {
			failing++
			ofRestored += oneIf(s.Updated)
			hasRestored = hasRestored || s.Trial.Health.Has(trial.RestoredFailed)
		}
	}
	c := appsv1.DaemonSetCondition{Type: failure.ConditionBothFail, Status: corev1.ConditionTrue, Reason: reasons.RestoredPodFails}
	switch {
	case 2*failing > desired && ofRestored > 0:
		c.Reason = reasons.MostPodsFail
	case !hasRestored:
		return nil
	}
	c.Message = fmt.Sprintf("both versions fail: %d of %d pods are failing after the rollback, so the change may not be the cause", failing, desired)
	return []appsv1.DaemonSetCondition{c}
}

// isFailing reports whether a reachable host has reported trial.Failing.
func (s *Status) isFailing() bool {
	return s.Trial.Health.Has(trial.Failing) && s.Silent == "" && !s.HostRebooting
}

func (s *Status) works() bool { return s.isAvailableWherePlaced() && !s.isFailing() }
