package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/spec/priority"
)

// When several pods leave a host, the critical pods stop last, as at a shutdown. The stop of a critical pod is saved at once, with the
// latest deadline that it can need. The pod then waits: it keeps running until StopWaitingPods brings its deadline forward.

const (
	// orderDelay is how long a critical pod waits for further stops. One cause, such as a drain, stops the pods one by one, in any order.
	orderDelay = time.Second
	// exitTimeout is how long a critical pod waits for an ordinary pod after its deadline, which a preStop hook can delay.
	exitTimeout = 4 * time.Second
)

// StopInOrder is Stop for a cause that may stop other pods too. A critical pod gets its stop signal and its grace period only when the
// ordinary pods that are stopping have exited.
func (s *Set) StopInOrder(uid types.UID, grace *int64, reason string, now time.Time) error {
	h, ok := s.ByUID[uid]
	if !ok {
		return nil
	}
	if h.Stop == nil {
		s.orderKnownAt = now.Add(orderDelay)
	}
	stop := pod.Stop{Reason: reason}
	if h.isCritical() && h.isLive() {
		stop.NotBefore = s.latestOrdinaryExit(now)
	}
	return s.stopPod(uid, grace, stop, now, s.saveStopping)
}

// StopWaitingPods stops the critical pods that have nothing left to wait for. It returns when to call it again, even if no pod exits; zero
// if there is no such time.
func (s *Set) StopWaitingPods(now time.Time) (again time.Time) {
	waiting := s.ByUID.filter(func(h *Pod) bool { return h.Stop != nil && h.Stop.NotBefore.After(now) })
	if len(waiting) == 0 || s.IsOrdinaryPodStopping(now) {
		return time.Time{}
	}
	if now.Before(s.orderKnownAt) {
		return s.orderKnownAt
	}
	for _, h := range waiting {
		if err := s.Stop(h.Pod.UID, h.Pod.DeletionGracePeriodSeconds, h.Stop.Reason, now); err != nil {
			s.log.Warn("cannot stop a critical pod after the ordinary pods", "pod", h.Pod.Name, "error", err)
		}
	}
	return time.Time{}
}

// IsOrdinaryPodStopping reports whether critical pods must wait. A pod that outlasts its SIGKILL does not count.
func (s *Set) IsOrdinaryPodStopping(now time.Time) bool {
	for _, h := range s.ByUID {
		stop := h.StopRequest()
		if stop == nil || h.isCritical() || !h.isLive() {
			continue
		}
		if now.Before(stop.Deadline.Add(exitTimeout)) {
			return true
		}
	}
	return false
}

// LatestExit returns when the last grace period ends if StopInOrder stops all pods now.
func (s *Set) LatestExit(now time.Time) time.Time {
	criticalBegin := instant.Max(now, s.latestOrdinaryExit(now))
	latest := criticalBegin
	for _, h := range s.ByUID {
		if h.isCritical() {
			latest = instant.Max(latest, h.deadlineFrom(criticalBegin))
		}
	}
	return latest
}

// latestOrdinaryExit returns when all ordinary pods have exited if they are stopped now; zero if none is live.
func (s *Set) latestOrdinaryExit(now time.Time) (latest time.Time) {
	for _, h := range s.ByUID {
		if !h.isCritical() && h.isLive() {
			latest = instant.Max(latest, h.deadlineFrom(now.Add(orderDelay)).Add(exitTimeout))
		}
	}
	return latest
}

// resumeStops continues the stops of an earlier agent. A critical pod was waiting if more than its grace period is left. No pod gets more
// time than a new stop would give it, even if the clock was ahead when its deadline was set.
func (s *Set) resumeStops(now time.Time) {
	for _, h := range s.ByUID {
		if !h.isCritical() {
			h.limitStop(now)
		}
	}
	criticalBegin := instant.Max(now, s.latestOrdinaryExit(now))
	for _, h := range s.ByUID {
		if !h.isCritical() {
			continue
		}
		if begin := h.limitStop(criticalBegin); begin.After(now) {
			h.Stop.NotBefore, h.waitingSince = begin, now
		}
	}
}

// limitStop makes the grace period of a stopping pod begin no later than at the given time. It returns the begin; zero if there is none.
func (h *Pod) limitStop(latestBegin time.Time) time.Time {
	if h.Stop == nil || h.Pod.DeletionGracePeriodSeconds == nil {
		return time.Time{}
	}
	grace := pod.Grace(*h.Pod.DeletionGracePeriodSeconds)
	h.Stop.Deadline = instant.Min(h.Stop.Deadline, latestBegin.Add(grace))
	return h.Stop.Deadline.Add(-grace)
}

// deadlineFrom returns the pod's deadline if it is stopping, and else the end of a grace period that begins at the given time.
func (h *Pod) deadlineFrom(begin time.Time) time.Time {
	if stop := h.StopRequest(); stop != nil {
		return stop.Deadline
	}
	return begin.Add(pod.Grace(ptr.Deref(h.Pod.Spec.TerminationGracePeriodSeconds, corev1.DefaultTerminationGracePeriodSeconds)))
}

func (h *Pod) isCritical() bool { return priority.IsCritical(&h.Pod.Spec) }

// isLive reports whether the pod's containers may be running.
func (h *Pod) isLive() bool {
	hasEnded := h.exited || h.Retired || IsFinished(h.Pod)
	return !h.Warm && !hasEnded
}
