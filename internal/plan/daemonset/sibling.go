package daemonset

import (
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// This file has the steps of Plan that the planner of Jobs uses too.

// TimedPlacement is a Placement that considers taints that are tolerated for a limited time.
type TimedPlacement struct {
	Placement
	// Evicts is set if a NoExecute taint forbids pods on the host.
	Evicts bool
	// Evictions and WakeUp: see Decision.
	Evictions map[string]Eviction
	WakeUp    time.Time
}

// PlaceAt is Place with the timers of NoExecute taints. timers are the Evictions of the previous result.
func PlaceAt(ds *appsv1.DaemonSet, node *corev1.Node, timers map[string]Eviction, now time.Time) TimedPlacement {
	p := planner{situation: situation{view: View{DaemonSet: ds}, self: Self{node}, now: now}}
	p.evaluatePlacement(ds, timers)
	return TimedPlacement{p.placement, p.deleteReason == reasons.TaintManagerEviction, p.Evictions, p.wakeUp}
}

// StatusOf returns a status that has only the placement and the fields that describe a pod. pod may be nil.
func StatusOf(placement Placement, pod *Pod) Status {
	s := Status{Placed: placement.ShouldRun, HasPod: pod != nil}
	why := placement.cause
	name := ""
	if pod != nil {
		p := planner{situation: situation{view: View{Revision: pod.Revision}}}
		p.setPodFields(&s, *pod)
		s.Ready = pod.Ready && !pod.Terminating
		name = pod.Name
		why = cause{}
		if !s.Ready && !pod.isFinished() && pod.Reason != "" {
			why = notReadyCause(pod.Reason)
		}
	}
	s.Code, s.Detail = why.code, shortenText(why.detail, maxDetail)
	s.Reason = messageArgs{cause: why, status: s, pod: name}.formatMessage()
	return s
}

// HasError reports whether the pod is not ready for a reason that waiting alone does not remove, such as ErrImagePull.
func (pod Pod) HasError() bool { return !pod.Ready && notReadyCause(pod.Reason).code.isError() }

// Admits reports whether the hosts of a wave may start.
func (s Stage) Admits(wave uint) bool { return s.isOpen(wave) }

// NextStage returns the next stage for a door to write, or 0 while the current stage is not complete. t.Peers must include the door
// itself, if it counts.
func (t Turn) NextStage(waves []Wave) uint {
	for _, node := range t.View.sortedNames() {
		if t.View.isCounted(node) {
			t.Self = node // the result is the same for all hosts that count
			number, _ := t.nextStage(t.Peers[node], waves, false)
			return number
		}
	}
	return 0
}
