package localpods

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/events"
	"github.com/picketd/picket/agent/internal/pods"
)

// EvictUnlessCritical evicts a pod for the reason in message. Like a kubelet, it does not evict critical pods.
func (m *Manager) EvictUnlessCritical(uid types.UID, message string) error {
	return m.EvictPod(uid, message, false)
}

// EvictPod evicts a pod; a critical pod only if critical is set.
func (m *Manager) EvictPod(uid types.UID, message string, critical bool) error {
	h, ok := m.Pods.ByUID[uid]
	if !ok || h.Warm || h.Stop != nil || h.Evicted != nil || h.Worker == nil {
		return nil
	}
	about := events.ReferenceTo("v1", "Pod", h.Pod)
	if pods.IsCritical(h.Pod) && !critical {
		m.Events.Record(about, corev1.EventTypeWarning, "NotEvicted", message+"A critical pod is not evicted.")
		return nil
	}
	if err := m.Pods.Evict(h, pods.Eviction{Message: message, At: m.Now()}); err != nil {
		m.ReportFailure("EvictionFailed", fmt.Errorf("cannot evict pod %s: %w", h.Pod.Name, err))
		return err
	}
	m.Log.Warn("pod is evicted", "pod", h.Pod.Namespace+"/"+h.Pod.Name, "reason", message)
	m.Events.Record(about, corev1.EventTypeWarning, pods.ReasonEvicted, message)
	m.specs.EntryOf(pods.Owner(h.Pod)).Dirty = true
	return nil
}
