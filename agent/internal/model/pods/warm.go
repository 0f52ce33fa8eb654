package pods

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/runtime"
)

// A warm pod is created while its predecessor still runs, and started as soon as that has exited. Until then it is not an API Pod: users do
// not see it, and the planner does not count it. Its record is not synced to disk. If a power failure loses the record, the next agent
// finds containers without a record and removes them.

const (
	// prefetchesAtOnce limits concurrent image pulls for turns that are not due yet.
	prefetchesAtOnce = 1
	// HandOverPause delays the clean-up of a pod that a warm pod replaces. The clean-up would compete with the new pod for CPU and disk.
	HandOverPause = time.Second
)

func revisionOf(p *corev1.Pod) string { return p.Labels[appsv1.ControllerRevisionHashLabelKey] }

// targetStage returns the stage up to which the worker may advance the pod.
func (h *Pod) targetStage() pod.Stage {
	switch {
	case h.ImagesOnly, h.PortWait.Taken != "" && !h.Warm, !h.ContentsDeadline.IsZero():
		return pod.StageImages
	case h.Warm:
		return pod.StagePrepared
	}
	return pod.StageRun
}

// ActivateIfRunning turns a warm pod into an API Pod if its containers run: it was released, but the disk was too full to record that.
func (s *Set) ActivateIfRunning(h *Pod, containers []runtime.ContainerStatus) {
	running := slices.ContainsFunc(containers, func(c runtime.ContainerStatus) bool { return c.State == runtime.ContainerRunning })
	if h.Warm && running {
		s.activateWarm(h, containers[0].CreatedAt)
	}
}

// Prepare starts the worker of a warm pod. network is for Record.Network.
func (s *Set) Prepare(p *corev1.Pod, imagesOnly bool, network string, now time.Time) {
	h := &Pod{Record: Record{Pod: p, Warm: true, Network: network}, ImagesOnly: imagesOnly, Since: now}
	s.findLayers(h)
	s.Add(h)
	if !imagesOnly {
		s.saveWarm(h)
	}
	s.Start(h, nil)
}

// CompleteWarm turns a pod of which only the images were pulled into a warm pod.
func (s *Set) CompleteWarm(h *Pod, network string, now time.Time) {
	h.ImagesOnly, h.prepared, h.Network, h.Since = false, false, network, now
	s.saveWarm(h)
	h.Worker.Prepare()
}

// Release starts a warm pod, and then turns it into an API Pod. This order minimizes the downtime.
func (s *Set) Release(h *Pod, now time.Time) {
	h.Worker.Release()
	s.activateWarm(h, now)
}

// activateWarm turns a warm pod into an API Pod.
func (s *Set) activateWarm(h *Pod, now time.Time) {
	h.Warm, h.ImagesOnly, h.Network, h.problem = false, false, "", ""
	h.Pod.CreationTimestamp = metav1.NewTime(now)
	h.Pod.Status.Phase = corev1.PodPending
	s.saveWarm(h)
	s.dropNote(h)
	s.Publish(h)
}

// saveWarm writes the record of a pod that is, or just was, warm. It only logs an error: an agent that finds containers without a record
// removes them, or claims them if they run.
func (s *Set) saveWarm(h *Pod) {
	if err := s.Records.Save(h.Record, h.Layers != ""); err != nil {
		s.log.Warn("cannot save the record of a prepared pod", "pod", h.Pod.Name, "error", err)
	}
}

// Discard drops a warm pod. The planner does not see it any more; its worker removes it in the background.
func (s *Set) Discard(uid types.UID, reason string) {
	h, ok := s.ByUID[uid]
	if !ok || !h.Warm || h.Dropped {
		return
	}
	h.Dropped = true
	s.log.Info("discarding a prepared pod", "pod", h.Pod.Name, "revision", revisionOf(h.Pod), "reason", reason)
	if h.Worker != nil {
		h.Worker.Stop(pod.Stop{Reason: reason, KeepsLayers: h.Layers != ""})
	}
}

// DiscardAll drops all warm pods of a DaemonSet.
func (s *Set) DiscardAll(name types.NamespacedName, reason string) {
	for _, h := range s.ByOwner.AllWarm(name) {
		s.Discard(h.Pod.UID, reason)
	}
}

// DiscardNetworked drops the warm pods that have a network of their own.
func (s *Set) DiscardNetworked(reason string) {
	for uid, h := range s.ByUID {
		if !h.ImagesOnly && !h.Pod.Spec.HostNetwork {
			s.Discard(uid, reason)
		}
	}
}

func (s *Set) observedWarm(name types.NamespacedName) []daemonset.Warm {
	var list []daemonset.Warm
	for _, h := range s.ByOwner.AllWarm(name) {
		w := daemonset.Warm{
			UID: string(h.Pod.UID), Since: h.Since, Revision: revisionOf(h.Pod), Config: h.Pod.Annotations[daemonset.AnnotationConfig],
			ImagesOnly: h.ImagesOnly, Prepared: h.prepared, Trouble: h.problem, TroubleSince: h.problemSince,
		}
		if h.PortWait.Taken != "" && w.Trouble == "" {
			w.Prepared, w.Trouble, w.TroubleSince = false, corev1.PodReasonUnschedulable+": "+h.PortWait.Taken, h.PortWait.Since
		}
		list = append(list, w)
	}
	return list
}
