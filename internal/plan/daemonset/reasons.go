package daemonset

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// EventType returns the type of the event that reports the action: Warning for a failure, else Normal.
func (a Action) EventType() string {
	if a.Reason == reasons.FailedDaemonPod {
		return corev1.EventTypeWarning
	}
	return corev1.EventTypeNormal
}
