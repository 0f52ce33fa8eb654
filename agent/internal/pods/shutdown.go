package pods

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/pod"
)

// StopForShutdown tells the critical pods, or the others, to end within their own grace period or grace, whichever is shorter. It returns all
// these pods that have not ended, including those that were told before.
func (s *Set) StopForShutdown(isCritical bool, grace time.Duration, now time.Time) (ending []types.UID) {
	for uid, h := range s.ByUID {
		if h.Warm || IsCritical(h.Pod) != isCritical || IsFinished(h.Pod) {
			continue
		}
		seconds := int64(grace / time.Second)
		if own := h.Pod.Spec.TerminationGracePeriodSeconds; own != nil {
			seconds = min(seconds, *own)
		}
		if err := s.stopWithHost(h, seconds, now); err != nil {
			s.log.Error("cannot end a pod before the host goes down", "pod", h.Pod.Name, "error", err)
			continue
		}
		ending = append(ending, uid)
	}
	return ending
}

// stopWithHost tells a pod to end. Nothing replaces a bare pod. It stays as a Failed one, as after a kubelet's shutdown, so that its
// user can see what happened to it.
func (s *Set) stopWithHost(h *Pod, seconds int64, now time.Time) error {
	switch {
	case !IsBare(h.Pod) || h.Stop != nil:
		return s.Stop(h.Pod.UID, &seconds, "the host is shutting down", now)
	case h.Evicted != nil:
		return nil // it is already stopping
	}
	return s.Evict(h, Eviction{
		Reason: "Terminated", Message: "Pod was terminated in response to imminent node shutdown.", At: now, Grace: pod.Grace(seconds),
	})
}

// CountRunning counts the pods that have not ended. Pods without a worker do not count: containerd has not answered, so it is not known
// whether they run.
func (s *Set) CountRunning(uids []types.UID) (n int) {
	for _, uid := range uids {
		if h, ok := s.ByUID[uid]; ok && h.Worker != nil && !h.exited {
			n++
		}
	}
	return n
}

// HasActive reports whether a DaemonSet has a pod here that was not told to stop.
func (s *Set) HasActive(name types.NamespacedName) bool {
	for _, h := range s.Of(name) {
		if h.Stop == nil {
			return true
		}
	}
	return false
}
