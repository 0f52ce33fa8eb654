package localpods

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// EnforceDeadlines fails the pods that have exceeded their activeDeadlineSeconds, and returns how long the loop may sleep. The time counts
// from the pod's creation, which is when its host starts it.
func (m *Manager) EnforceDeadlines(now time.Time) time.Duration {
	sleep := core.Tick
	for _, h := range m.Pods.ByUID {
		seconds := h.Pod.Spec.ActiveDeadlineSeconds
		if seconds == nil || h.Worker == nil || h.StopRequest() != nil || pods.IsFinished(h.Pod) {
			continue
		}
		if left := h.Pod.CreationTimestamp.Add(time.Duration(*seconds) * time.Second).Sub(now); left > 0 {
			sleep = min(sleep, left)
		} else if !pods.IsFinished(&corev1.Pod{Status: h.Worker.Status()}) { // after a restart, the record's status is outdated
			m.failOverdue(h, now)
		}
	}
	return sleep
}

// failOverdue stops a pod within its grace period, with the kubelet's reason and message. After an error, the next round retries.
func (m *Manager) failOverdue(h *pods.Pod, now time.Time) {
	const message = "Pod was active on the node longer than the specified deadline"
	grace := pod.Grace(ptr.Deref(h.Pod.Spec.TerminationGracePeriodSeconds, corev1.DefaultTerminationGracePeriodSeconds))
	if err := m.Pods.Evict(h, pods.Eviction{Reason: reasons.DeadlineExceeded, Message: message, At: now, Grace: grace}); err != nil {
		m.ReportFailure(reasons.EvictionFailed, fmt.Errorf("cannot stop pod %s at its deadline: %w", h.Pod.Name, err))
		return
	}
	m.Events.Record(events.ReferenceTo("v1", "Pod", h.Pod), corev1.EventTypeNormal, reasons.DeadlineExceeded, message)
}

// StopWaitingPods stops the critical pods whose turn has come, and returns how long the loop may sleep.
func (m *Manager) StopWaitingPods(now time.Time) time.Duration {
	if !m.Adopted {
		return core.Tick // the planners have not stopped the ordinary pods yet
	}
	if again := m.Pods.StopWaitingPods(now); !again.IsZero() {
		return again.Sub(now)
	}
	return core.Tick
}
