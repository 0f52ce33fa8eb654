package pod

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// A container that fails repeatedly can be ready most of the time. It is reported as unstable, which does not affect its restarts.

const (
	// repeatedWithin: a container is unstable if it fails again within this time after it has recovered from a failure.
	repeatedWithin = 5 * time.Minute
	// minStableAfter is the minimum time that an unstable container has to stay ready to become stable.
	minStableAfter = 30 * time.Second
)

// These are the ways in which a container fails, as the condition's message reports them.
const (
	failedByExit      = "exits"
	failedByReadiness = "fails its readiness probe"
)

func failedByProbe(kind string) string { return "fails its " + kind + " probe" }

// stability tracks the failures of one container. It is zero until the first failure, and is saved in status.json.
type stability struct {
	// Cause is how the container failed the last time.
	Cause string `json:"cause,omitempty"`
	// Counted: the running attempt has failed a probe and has not recovered. Its exit belongs to the same failure.
	Counted bool `json:"counted,omitempty"`
	// Recovered is when the container became ready after the last failure; zero while it has not.
	Recovered time.Time `json:"recovered,omitzero"`
	// Unstable is when the container became unstable; zero while it is stable.
	Unstable time.Time `json:"unstable,omitzero"`
	// Uptimes are how long the container was ready before each of its last two repeated failures.
	Uptimes [2]time.Duration `json:"uptimes,omitzero"`
}

// probeFailed records that a probe has taken the running attempt out of service.
func (s *stability) probeFailed(cause string, now time.Time) {
	if !s.Counted {
		s.recordFailure(now)
	}
	s.Cause, s.Counted = cause, true
}

// recordExit records the exit of an attempt that will be restarted.
func (s *stability) recordExit(at time.Time) {
	if !s.Counted {
		s.recordFailure(at)
		s.Cause = failedByExit
	}
	s.Counted = false
}

func (s *stability) recordFailure(at time.Time) {
	var uptime time.Duration
	if !s.Recovered.IsZero() {
		uptime = max(at.Sub(s.Recovered), 0)
	}
	s.Recovered = time.Time{}
	if uptime >= s.stableAfter() { // trackRecovery misses this while the agent is not running
		s.markStable()
	}
	if s.Unstable.IsZero() {
		if s.Cause == "" || uptime >= repeatedWithin {
			return
		}
		s.Unstable = at
	}
	s.Uptimes = [2]time.Duration{min(uptime, repeatedWithin), s.Uptimes[0]}
}

func (s *stability) markStable() { s.Unstable, s.Uptimes = time.Time{}, [2]time.Duration{} }

// stableAfter returns how long an unstable container has to stay ready. It exceeds the recent uptimes, so the condition does not flap.
func (s *stability) stableAfter() time.Duration {
	return max(minStableAfter, 2*slices.Max(s.Uptimes[:])).Round(time.Second)
}

// clampTo returns the saved state with future times, written by a clock that was ahead, replaced by now.
func (s stability) clampTo(now time.Time) stability {
	for _, at := range []*time.Time{&s.Recovered, &s.Unstable} {
		if at.After(now) {
			*at = now
		}
	}
	return s
}

// trackRecovery records that a container is ready again after a failure, and marks it stable after stableAfter.
func (n *stepper) trackRecovery(c *container) {
	s := &c.stability
	if s.Cause == "" || c.kill != nil || !c.isReady() {
		return
	}
	if s.Recovered.IsZero() {
		s.Recovered, s.Counted = n.now, false
	}
	if !s.Unstable.IsZero() && n.isDue(s.Recovered.Add(s.stableAfter())) {
		s.markStable()
	}
}

// unstableCondition returns the pod's condition manifest.PodUnstable, for the first container that is unstable; none if all are stable.
func (b statusBuilder) unstableCondition() []corev1.PodCondition {
	for _, c := range b.containers {
		if s := &c.stability; !s.Unstable.IsZero() && b.stop == nil && !b.finished && !b.isDone(c) {
			return []corev1.PodCondition{{
				Type: manifest.PodUnstable, Status: corev1.ConditionTrue, ObservedGeneration: b.generation, LastTransitionTime: metav1.NewTime(s.Unstable),
				Reason:  reasons.RepeatedFailures,
				Message: reasons.UnstablePrefix(c.spec.Name) + fmt.Sprintf("repeatedly %s (stable after %s without a failure)", s.Cause, s.stableAfter()),
			}}
		}
	}
	return nil
}
