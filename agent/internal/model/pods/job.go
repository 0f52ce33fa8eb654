package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/picketd/picket/agent/pod"
)

// A Job's pod that has finished is retired: its containers, network and volumes are removed, and its worker ends. Its record, with the
// final status, and its logs stay until the pod is deleted.

// jobRecordSuffix hides the records of Jobs' pods from earlier releases, which would start such a pod again, or assign it to a DaemonSet
// with the Job's name. They remove its containers instead.
const jobRecordSuffix = ".job"

// HasFinished reports whether the phase that users see is terminal.
func (h *Pod) HasFinished() bool {
	return h.effectivePhase() == corev1.PodSucceeded || h.effectivePhase() == corev1.PodFailed
}

// AllowStarts lets a held pod start its containers.
func (h *Pod) AllowStarts() {
	h.Held = time.Time{}
	if h.Worker != nil {
		h.Worker.AllowStarts()
	}
}

// Retire retires a Job's pod if it has finished. It saves the record before it notifies the worker, unless the disk is full.
func (s *Set) Retire(h *Pod, now time.Time) error {
	if h.Retired || h.Stop != nil || !h.HasFinished() {
		return nil
	}
	record := h.Record
	record.Retired = true
	if err := s.saveStopping(h, record, now); err != nil {
		return err
	}
	h.Record = record
	if h.Worker != nil && h.Evicted == nil {
		grace := corev1.DefaultTerminationGracePeriodSeconds * time.Second
		if own := h.Pod.Spec.TerminationGracePeriodSeconds; own != nil {
			grace = pod.Grace(*own)
		}
		h.Worker.Stop(pod.Stop{Deadline: now.Add(grace), Reason: reasonRetired, Linger: HandOverPause})
	}
	return nil
}

const reasonRetired = "the pod has finished"

// setStatus records the status that a pod's worker reports. A retired pod saves it, because no later worker can rebuild it.
func (s *Set) setStatus(h *Pod, status corev1.PodStatus, now time.Time) {
	if h.statusFinal {
		return
	}
	changed := h.Retired && !equality.Semantic.DeepEqual(ContainerStatuses(h.Pod), ContainerStatuses(&corev1.Pod{Status: status}))
	h.Pod.Status = status
	if changed && h.Stop == nil {
		h.unsaved, s.saveAt = true, now
	}
	s.Publish(h)
}
