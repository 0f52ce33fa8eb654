package pods

import (
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/protocol/exits"
	"github.com/picketd/picket/internal/sys/chans"
)

// report has the updates from a pod's worker since the loop last drained them.
type report struct {
	status    *corev1.PodStatus
	prepared  *preparedness // of a warm pod
	lastStop  exits.Outcome // of a container that did not stop cleanly
	exited    bool          // its last process has exited
	cleanedUp bool          // its clean-up is done
}

type preparedness struct {
	prepared bool
	problem  string
}

// reports merges the updates of each pod until the loop drains them. So their size is bounded by the number of pods, and workers never
// block.
type reports struct {
	mu    sync.Mutex
	byUID map[types.UID]report
	ready chan struct{}
}

func (r *reports) add(uid string, change func(*report)) {
	r.mu.Lock()
	merged := r.byUID[types.UID(uid)]
	change(&merged)
	r.byUID[types.UID(uid)] = merged
	r.mu.Unlock()
	chans.Signal(r.ready)
}

func (r *reports) drain() map[types.UID]report {
	r.mu.Lock()
	defer r.mu.Unlock()
	taken := r.byUID
	r.byUID = map[types.UID]report{}
	return taken
}

func (s *Set) reportTo(c *pod.Config) {
	c.OnStatus = func(uid string, status corev1.PodStatus) { s.reports.add(uid, func(r *report) { r.status = &status }) }
	c.OnPrepared = func(uid string, prepared bool, trouble string) {
		s.reports.add(uid, func(r *report) { r.prepared = &preparedness{prepared, trouble} })
	}
	c.OnUncleanStop = func(uid string, o exits.Outcome) { s.reports.add(uid, func(r *report) { r.lastStop = o }) }
	c.OnEnded = func(uid string) { s.reports.add(uid, func(r *report) { r.exited = true }) }
	c.OnGone = func(uid string) { s.reports.add(uid, func(r *report) { r.cleanedUp = true }) }
}

// Reported returns a channel that signals that ApplyReports has work.
func (s *Set) Reported() <-chan struct{} { return s.reports.ready }

// ApplyReports applies what the workers have reported, and returns the DaemonSets of these pods.
func (s *Set) ApplyReports(now time.Time) (owners []types.NamespacedName) {
	for uid, r := range s.reports.drain() {
		if h, ok := s.ByUID[uid]; ok {
			s.applyReport(h, r, now)
			owners = append(owners, Owner(h.Pod))
		}
	}
	return owners
}

func (s *Set) applyReport(h *Pod, r report, now time.Time) {
	h.exited = h.exited || r.exited
	if r.lastStop.IsUncleanStop() {
		s.LastStops[Owner(h.Pod)] = r.lastStop
	}
	if r.prepared != nil && h.Warm && !h.Dropped {
		switch {
		case r.prepared.problem == "":
			h.problemSince = time.Time{}
		case h.problem == "":
			h.problemSince = now
		}
		h.prepared, h.problem = r.prepared.prepared, r.prepared.problem
	}
	if r.status != nil {
		s.setStatus(h, *r.status, now)
	}
	if r.cleanedUp {
		s.removePod(h)
	}
}
