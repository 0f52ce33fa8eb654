package jobs

import (
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// stopPods deletes the entry's pods on this host, except those of one Job.
func (r *run) stopPods(why string, except types.UID, now time.Time) {
	for _, h := range r.m.localPods.Pods.ByOwner.Of(r.name) {
		if jobOf(h) != except {
			r.stopPod(h, why, now)
		}
	}
}

func (r *run) stopPod(h *pods.Pod, why string, now time.Time) {
	if h.Stop != nil {
		return
	}
	stop := r.m.localPods.Pods.Stop
	if r.m.RemovedReason != "" {
		stop = r.m.localPods.Pods.StopInOrder
	}
	if err := stop(h.Pod.UID, nil, why, now); err != nil {
		r.m.ReportFailure(reasons.FailedDelete, fmt.Errorf("cannot delete pod %s/%s: %w", h.Pod.Namespace, h.Pod.Name, err))
		r.WakeUpBy(now.Add(core.Tick))
	}
}

// orphanPatience is how long after its start an agent waits for an unknown Job that has pods here.
const orphanPatience = time.Minute

// removeOrphans deletes the pods of a Job that the fleet does not know either, because this host has lost its state or joined another
// fleet. A pod that needs no further start may finish first.
func (r *run) removeOrphans(now time.Time) {
	m := r.m
	_, stored := m.Store.Get(objects.WorkloadKey(r.name)) // it is unreadable, or about to be applied
	vanished := !stored && m.sync.hasCompared() && now.Sub(m.StartedAt) >= orphanPatience
	for _, h := range m.localPods.Pods.ByOwner.Of(r.name) {
		r.WakeUpBy(now.Add(orphanPatience))
		if vanished && (h.HasFinished() || !h.Held.IsZero()) {
			r.stopPod(h, "its Job no longer exists", now)
		}
	}
}

// retirePods releases what the finished pods hold, except their logs.
func (r *run) retirePods(now time.Time) {
	set := r.m.localPods.Pods
	for _, h := range set.ByOwner.Of(r.name) {
		if err := set.Retire(h, now); err != nil {
			r.m.ReportFailure(reasons.FailedDelete, fmt.Errorf("cannot clean up the finished pod %s/%s: %w", h.Pod.Namespace, h.Pod.Name, err))
			r.WakeUpBy(now.Add(core.Tick))
		}
	}
}

// remove removes the pods, the record and the status of a deleted Job. It drops the entry when no host reports the Job any more.
func (r *run) remove(now time.Time) {
	m := r.m
	r.stopPods("its Job was deleted", "", now)
	if m.localPods.Pods.ByOwner.HasAny(r.name) {
		if s := &r.OwnStatus; s.HasPod && s.Updating && !s.Terminating {
			s.Terminating, s.Ready, s.Since = true, false, now
			_ = m.Fleet.SetStatus(r.StatusUnit, s.Encode())
		}
		return
	}
	r.OwnStatus = daemonset.Status{}
	_ = m.Fleet.SetStatus(r.StatusUnit, nil)
	if r.stored {
		if err := m.State.SaveJobRecord(r.StatusUnit, nil); err != nil {
			m.ReportFailure(reasons.NotForgotten, fmt.Errorf("cannot remove this host's record of the deleted %s: %w", objects.WorkloadRef(r.name), err))
			r.WakeUpBy(now.Add(time.Minute))
			return
		}
	}
	r.record, r.stored = (job.Record{}), false
	if !m.progress.ReportedElsewhere(r.Entry) {
		delete(m.specs.Entries, r.name)
		delete(m.runs, r.name)
		m.progress.OtherPods.Forget(r.name)
	}
}

// ForgetTask is the next deletion of the finishes and stages of deleted Jobs. The periodic one would let the state file grow in a burst.
func (m *Manager) ForgetTask() core.Task {
	return core.Task{Due: &m.nextForget, Run: func() { m.nextForget = time.Time{}; m.hosts.ForgetObsolete() }}
}
