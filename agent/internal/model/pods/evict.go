package pods

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// A pod that uses more disk than its limit is evicted, as by a kubelet: its containers are killed, it becomes Failed, and the planner
// replaces it, with the back-off of failed pods. Node pressure evicts no pod, because a DaemonSet would recreate it immediately.

// EvictionGrace is the time from a container's stop signal to SIGKILL, as when a kubelet evicts for this reason.
const EvictionGrace = 2 * time.Second

// Eviction is why a pod was evicted or terminated here. It is part of the pod's record.
type Eviction struct {
	Reason  string        `json:"reason,omitempty"` // "" means reasons.Evicted, from earlier releases
	Message string        `json:"message"`
	At      time.Time     `json:"at"`
	Grace   time.Duration `json:"grace,omitempty"` // 0 means EvictionGrace
}

// StopRequest returns the stop request for the pod's worker, or nil if the pod may run.
func (h *Pod) StopRequest() *pod.Stop {
	if h.Stop == nil && h.Evicted != nil {
		return &pod.Stop{Deadline: h.Evicted.At.Add(cmp.Or(h.Evicted.Grace, EvictionGrace)), Reason: "evicted: " + h.Evicted.Message}
	}
	if h.Stop == nil && h.Retired {
		return &pod.Stop{Reason: reasonRetired}
	}
	return h.Stop
}

// effectivePhase returns the phase that the worker reports, but Failed for an evicted pod whose last process has ended.
func (h *Pod) effectivePhase() corev1.PodPhase {
	if h.Evicted != nil && (h.exited || (pod.IsOfJob(h.Pod) && (h.Retired || IsFinished(h.Pod)))) {
		return corev1.PodFailed
	}
	return h.Pod.Status.Phase
}

// APIPod returns the pod as users see it.
func (h *Pod) APIPod() *corev1.Pod {
	p := h.Pod.DeepCopy()
	delete(p.Annotations, daemonset.AnnotationCopied)
	delete(p.Annotations, revisionmeta.AnnotationContents)
	delete(p.Annotations, daemonset.AnnotationConfig) // it has a hash of Secrets, against which viewers could try passwords
	if h.Stop != nil {                                // the worker does not report the deletion, because an additional status would delay the next pod
		SetObservedGeneration(p, p.Generation)
	}
	if h.Evicted == nil {
		return p
	}
	s := &p.Status
	s.Phase, s.Reason, s.Message = h.effectivePhase(), cmp.Or(h.Evicted.Reason, reasons.Evicted), h.Evicted.Message
	if s.Reason == reasons.DeadlineExceeded {
		return p // the user asked for it, so it is no disruption
	}
	s.Conditions = append(s.Conditions, corev1.PodCondition{
		Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: reasons.TerminationByKubelet, Message: h.Evicted.Message,
		LastTransitionTime: metav1.NewTime(h.Evicted.At), ObservedGeneration: s.ObservedGeneration,
	})
	return p
}

// SetObservedGeneration sets observedGeneration in a pod's status and in all its conditions.
func SetObservedGeneration(p *corev1.Pod, generation int64) {
	p.Status.ObservedGeneration = generation
	for i := range p.Status.Conditions {
		p.Status.Conditions[i].ObservedGeneration = generation
	}
}

// isReplaceable reports whether a new pod may replace this pod. The planner must delete an evicted or retired pod first.
func (h *Pod) isReplaceable() bool {
	return h.exited && ((h.Evicted == nil && !h.Retired) || h.Stop != nil)
}

// Evict stops a pod permanently. It saves the record before it notifies the worker, unless the disk is full.
func (s *Set) Evict(h *Pod, why Eviction) error {
	record := h.Record
	record.Evicted = &why
	if err := s.saveStopping(h, record, why.At); err != nil {
		return err
	}
	h.Record = record
	s.Publish(h)
	if h.Worker != nil {
		h.Worker.Stop(*h.StopRequest())
	}
	return nil
}
