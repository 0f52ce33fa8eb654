package daemonset

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// These are the reasons of actions. Kubernetes' controllers use the same names for the same events.
const (
	ReasonCreate    = reasons.SuccessfulCreate
	ReasonDelete    = reasons.SuccessfulDelete
	ReasonFailed    = reasons.FailedDaemonPod
	ReasonSucceeded = reasons.SucceededDaemonPod
	ReasonEviction  = reasons.TaintManagerEviction
	// ReasonUpdate has no counterpart: in Kubernetes, an update's deletions have the same reason as others.
	ReasonUpdate = reasons.RollingUpdate
	// ReasonPrepare is for preparations of an update; only the log shows it.
	ReasonPrepare = reasons.Preparing
)

// EventType returns the type of the event that reports the action: Warning for a failure, else Normal.
func (a Action) EventType() string {
	if a.Reason == ReasonFailed {
		return corev1.EventTypeWarning
	}
	return corev1.EventTypeNormal
}
