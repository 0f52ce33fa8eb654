package pods

import (
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// StopForShutdown stops either the critical or the non-critical pods, within the shorter of their own grace period and grace. It returns
// all such pods that are not finished, including pods that were already stopping.
func (s *Set) StopForShutdown(isCritical bool, grace time.Duration, now time.Time) (ending []types.UID) {
	for uid, h := range s.ByUID {
		if h.Warm || h.isCritical() != isCritical || IsFinished(h.Pod) || h.Retired {
			continue
		}
		seconds := int64(grace / time.Second)
		seconds = min(seconds, ptr.Deref(h.Pod.Spec.TerminationGracePeriodSeconds, seconds))
		if err := s.stopWithHost(h, seconds, now); err != nil {
			s.log.Error("cannot stop a pod before the host shuts down", "pod", h.Pod.Name, "error", err)
			continue
		}
		ending = append(ending, uid)
	}
	return ending
}

// stopWithHost stops a pod for a shutdown. A bare pod or a Job's pod remains as Failed, as after a kubelet's shutdown.
func (s *Set) stopWithHost(h *Pod, seconds int64, now time.Time) error {
	switch {
	case IsDaemon(h.Pod) || h.Stop != nil:
		stop := pod.Stop{Reason: "the host is shutting down", KeepsLayers: s.leaveLayers(h)}
		return s.stopPod(h.Pod.UID, &seconds, stop, now, s.saveStopping)
	case h.Evicted != nil:
		return nil // it is already stopping
	}
	return s.Evict(h, Eviction{
		Reason: reasons.Terminated, Message: "Pod was terminated in response to imminent node shutdown.", At: now, Grace: pod.Grace(seconds),
	})
}
