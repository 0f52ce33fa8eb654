package daemonset

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// situation is what one call of Plan knows about the DaemonSet and this host, and the timer for the next call. It has nothing about other
// hosts.
type situation struct {
	view      View // without Others and Peers
	self      Self
	now       time.Time
	pods      []Pod // oldest first, without those that have ended
	placement Placement
	retained  string // the revision whose placement applies until the last wave, see retainPlacement
	wakeUp    time.Time
}

// isCurrent reports whether a pod is of the current revision.
func (s *situation) isCurrent(pod Pod) bool { return s.view.isCurrent(pod) }

func (s *situation) hasCurrentPod() bool { return slices.ContainsFunc(s.pods, s.isCurrent) }

// hasReadyCurrentPod reports whether a pod of the current revision is ready.
func (s *situation) hasReadyCurrentPod() bool {
	return slices.ContainsFunc(s.pods, func(pod Pod) bool { return pod.Ready && s.isCurrent(pod) })
}

// livePods returns the pods that are neither finished nor terminating. It ignores deletions by this decision.
func (s *situation) livePods() []Pod {
	var live []Pod
	for _, pod := range s.pods {
		if pod.isLive() {
			live = append(live, pod)
		}
	}
	return live
}

// isLeaving reports whether the host must remove its pod, or has none and gets none.
func (s *situation) isLeaving() bool {
	if !s.placement.ShouldContinue {
		return true
	}
	return !s.placement.ShouldRun && len(s.livePods()) == 0
}

// updateID identifies the current revision with its contents.
func (s *situation) updateID() string { return s.view.Revision + s.view.Config }

func (s *situation) isRollback() bool { return s.view.Update.Kind == revisionmeta.Rollback }

func (s *situation) isRestart() bool { return s.view.Update.Kind == revisionmeta.Restart }

func (s *situation) isPaused() bool { return Paused(s.view.DaemonSet) }

func (s *situation) isProtected() bool { return protect.IsOn(s.view.DaemonSet.Annotations) }

// ownWave returns the number of this host's wave; 0 if there are no waves.
func (s *situation) ownWave() uint {
	if s.retained != "" {
		return uint(len(s.view.Waves))
	}
	return WaveOf(s.view.Waves, labels.Set(s.self.Node.Labels))
}

// ownWaveSpec returns this host's wave; zero if there are no waves.
func (s *situation) ownWaveSpec() Wave {
	if len(s.view.Waves) == 0 {
		return Wave{}
	}
	return s.view.Waves[s.ownWave()-1]
}

// isCanary reports whether this host is in the first wave, and that wave is open.
func (s *situation) isCanary() bool { return s.view.Common.Stage.OpenWave() == 1 && s.ownWave() == 1 }

// isProtectedCanary reports whether this host's pod is judged as a canary even if no other host waits for the change.
func (s *situation) isProtectedCanary() bool { return s.isCanary() && s.isProtected() }

// leadsOtherWaves reports whether this host's wave has begun, and the last wave still waits.
func (s *situation) leadsOtherWaves() bool {
	stage := s.view.Common.Stage
	return !stage.IsReleased() && !stage.isAhead(s.ownWave())
}

func (s *situation) watchTime() time.Duration { return protect.WatchTime(s.view.DaemonSet.Annotations) }

// isFuture reports whether a saved time is ahead of the clock, which was then set back.
func (s *situation) isFuture(times ...time.Time) bool { return latestOf(times...).After(s.now) }

// hasPassed reports whether t has come. A rule that waits for t also calls wakeAt.
func (s *situation) hasPassed(t time.Time) bool { return !s.now.Before(t) }

// deadlineAfter returns the end of a progress deadline that began at a time.
func (s *situation) deadlineAfter(began time.Time) time.Time {
	return began.Add(progressDeadline(s.view.DaemonSet))
}

func latestOf(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
