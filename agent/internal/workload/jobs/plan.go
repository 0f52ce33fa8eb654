package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/workload/rollout"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// plan runs the planner for the Job, and executes its decision.
func (r *run) plan(ctx context.Context, now time.Time) {
	m := r.m
	r.BeginPlan()
	switch {
	case m.RemovedReason != "":
		r.stopPods(m.RemovedReason, "", now)
		_ = m.Fleet.SetStatus(r.StatusUnit, nil)
	case m.OutdatedReason != "", m.Hold != nil:
	case !r.Known:
		r.removeOrphans(now)
	case r.Job == nil:
		r.remove(now)
	default:
		if until := m.secrets.AwaitContents(r.Entry, now); now.Before(until) {
			r.WakeUpBy(until)
			return
		}
		r.stopPods("its Job was deleted", r.Job.Object.UID, now)
		m.tags.ResolveImages(ctx, r.name, r.Entry, now)
		r.execute(ctx, r.decide(now), now)
	}
	r.retirePods(now)
}

// decide runs the planner and saves its record. If that fails, it returns a decision that starts nothing.
func (r *run) decide(now time.Time) job.Decision {
	began := r.m.Now()
	view, self, observed := r.view(), r.self(), r.observed()
	decision := job.Plan(view, self, observed, now)
	r.PlanPace = r.m.PaceSince(began)
	if !r.Job.MayRunHere && !r.m.Fleet.SelfIsDoor() {
		r.PlanPace = r.PlanPace.AtLeast(core.BatchPause(len(r.m.hosts.Roster))) // no host waits for this one
	}
	if !decision.Save {
		return decision
	}
	err := r.m.State.SaveJobRecord(r.StatusUnit, &decision.Record)
	if err == nil {
		r.stored, r.createError = true, ""
		return decision
	}
	r.m.ReportFailure(reasons.NotRemembered, fmt.Errorf("%s cannot continue on this host, because its record cannot be saved: %w", objects.WorkloadRef(r.name), err))
	self.CannotSave = true
	decision = job.Plan(view, self, observed, now).Unsaved(r.record, r.OwnStatus)
	decision.WakeUp = now.Add(core.Tick)
	return decision
}

// view returns what this host knows about the Job and its hosts.
func (r *run) view() job.View {
	m := r.m
	m.progress.RefreshClasses(r.Entry)
	m.progress.RefreshView(r.name, r.Entry)
	v := job.View{
		Job: r.Job.Object, Scope: r.Job.Scope, Finish: r.Job.Finish, Older: m.reboots.olderThan(r), Stalled: r.stalled,
		DaemonSet: r.Object, Waves: r.Waves, Revision: specs.CurrentRevision(r.Revisions), Common: r.Common, Window: r.Window(m.Now()),
	}
	v.Others, _ = m.progress.PeersOf(r.Entry)
	for _, door := range m.hosts.Doors {
		if e, listed := m.hosts.Roster[door.Node]; listed && !e.Out { // the planner's roster may be older than the doors
			v.Doors = append(v.Doors, door.Node)
		}
	}
	return v
}

func (r *run) self() job.Self {
	return job.Self{
		Node: r.m.Node.Current, Synced: r.m.sync.since(r), NewState: r.m.sync.mayHaveForgotten(r), ShuttingDown: r.m.hosts.Status.GoingDown,
		Isolated: r.m.sync.isolated, Machine: r.m.reboots.observe(r), ClockOffset: r.m.Fleet.ClockOffset(),
	}
}

func (r *run) observed() job.Observed {
	set := r.m.localPods.Pods
	o := job.Observed{Record: r.record, PodsUnknown: !r.m.podsKnown, CreateError: r.createError}
	for _, p := range set.Observed(r.name).Pods {
		h := set.ByUID[types.UID(p.UID)]
		p.Revision = specs.CurrentRevision(r.Revisions) // a Job has only one, and its pods have no label for it
		pod := job.PodOf(p, h.APIPod())
		pod.Held = h.Held
		if jobOf(h) == r.Job.Object.UID {
			o.Pods = append(o.Pods, pod)
		} else {
			o.OldPods = append(o.OldPods, pod)
		}
	}
	return o
}

func jobOf(h *pods.Pod) types.UID { return metav1.GetControllerOfNoCopy(h.Pod).UID }

// execute executes a decision whose record is saved.
func (r *run) execute(ctx context.Context, decision job.Decision, now time.Time) {
	m := r.m
	if !decision.WakeUp.IsZero() {
		r.WakeUpBy(decision.WakeUp)
	}
	if r.reboots() && decision.Record.State != r.record.State {
		m.reboots.stale = true
	}
	r.StatusStale = r.StatusStale || decision.Stalled != r.stalled
	r.record, r.stalled = decision.Record, decision.Stalled
	r.updateNeeds()
	r.sendStatus(decision, now)
	for _, action := range decision.Actions {
		r.executeAction(ctx, action, decision.Evicts, now)
	}
	if decision.Release {
		r.releasePods()
	}
	m.reboots.execute(r, decision)
	if decision.Raise {
		m.rollout.BumpRosterEntry(r.Entry, now)
	}
	m.rollout.AdvanceStage(r.name, r.Entry, decision.Stage, now)
	r.FollowWindow(now)
	r.conclude(decision, now)
}

// releasePods lets the Job's held pods start their containers.
func (r *run) releasePods() {
	for _, h := range r.m.localPods.Pods.ByOwner.Of(r.name) {
		if jobOf(h) == r.Job.Object.UID {
			h.AllowStarts()
		}
	}
}

func (r *run) sendStatus(decision job.Decision, now time.Time) {
	m, s := r.m, decision.Status
	if !decision.Send {
		if !r.Job.Scope.Has(m.Node.Name) {
			_ = m.Fleet.SetStatus(r.StatusUnit, nil) // that of an earlier Job
		}
		return
	}
	direct := slices.Clip(decision.Next[:min(len(decision.Next), rollout.MaxDirectNext)])
	if len(m.hosts.Roster) <= rollout.MaxDirect {
		direct = append(direct, m.specs.OriginOf(r.Entry)) // users watch the Job there
	} else if s.View != r.OwnStatus.View {
		direct = nil // all hosts acknowledge a view at the same time
	}
	if s != r.OwnStatus {
		r.SetOwnStatus(s)
	}
	flush := m.hosts.Status.GoingDown || r.InvalidatesEndpoint(s)
	if err := m.Fleet.SetStatus(r.StatusUnit, r.StatusToSend(daemonset.Decision{Status: s}, flush, now).Encode(), direct...); err != nil {
		r.WakeUpBy(now.Add(core.Tick))
	}
}

// executeAction creates or deletes a pod. evicts is job.Decision.Evicts.
func (r *run) executeAction(ctx context.Context, action daemonset.Action, evicts bool, now time.Time) {
	mode := rollout.StopAlone
	if evicts {
		mode = rollout.StopInOrder
	}
	err := r.m.rollout.ExecuteAction(ctx, r.name, r.Entry, action, mode, now)
	if action.Kind != daemonset.Create {
		return
	}
	if err != nil {
		r.createError = err.Error()
	}
	r.MarkDirty() // the status lacks the pod, or the error
}

// conclude writes the finish of the Job, or deletes the Job after its TTL. The door where the Job was written acts first.
func (r *run) conclude(decision job.Decision, now time.Time) {
	m := r.m
	if (decision.Finish == nil && !decision.Delete) || m.CheckWritable(core.AnyKey) != nil {
		r.writeDue = time.Time{}
		return
	}
	if r.writeDue.IsZero() {
		r.writeDue = now
	}
	if at := r.writeDue.Add(m.hosts.Doors.Delay(m.Node.Name, m.specs.OriginOf(r.Entry))); now.Before(at) {
		r.WakeUpBy(at)
		return
	}
	r.writeDue = time.Time{}
	switch err := r.writeConclusion(decision.Finish); {
	case errors.Is(err, cluster.ErrUnseen):
		r.WakeUpBy(now.Add(fleet.HeadStart)) // the loop is about to read another door's write
	case err != nil:
		m.ReportFailure(reasons.JobNotFinished, fmt.Errorf("cannot save the end of %s: %w", objects.WorkloadRef(r.name), err))
		r.WakeUpBy(now.Add(core.Tick))
	}
}

// writeConclusion stores a finish or, without one, deletes the Job.
func (r *run) writeConclusion(finish *job.Finish) error {
	stored, _ := r.m.Store.Get(objects.WorkloadKey(r.name))
	_, finished := r.m.Store.Get(objects.FinishKey(r.name, r.Job.Object.UID))
	switch {
	case stored.Deleted || stored.Birth != r.Job.Birth || (finish != nil && finished):
		return cluster.ErrUnseen
	case finish == nil:
		r.m.Log.Info("deleting a Job, because its ttlSecondsAfterFinished has passed", "job", objects.WorkloadRef(r.name))
		return r.m.Commit([]cluster.Write{objects.Tombstone(stored, "picketd (ttlSecondsAfterFinished)")})
	}
	w, err := objects.NewFinish(r.name, r.Job.Object.UID, r.Job.Birth, finish)
	if err == nil {
		err = r.m.Commit([]cluster.Write{w})
	}
	if err != nil {
		return err
	}
	kind := corev1.EventTypeWarning
	if finish.Reason == job.ReasonCompleted {
		kind = corev1.EventTypeNormal
	}
	r.m.Log.Info("a Job has finished", "job", objects.WorkloadRef(r.name), "reason", finish.Reason, "message", finish.Message)
	r.m.Events.Record(r.Reference(), kind, finish.Reason, finish.Message)
	return nil
}
