// Package jobs asks the planner (package job) what to do for each Job, executes its decisions, and publishes the Jobs with their status.
package jobs

import (
	"context"
	"fmt"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/localpods"
	"github.com/picketd/picket/agent/internal/host/reboot"
	"github.com/picketd/picket/agent/internal/host/secrets"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/images/tags"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/progress"
	"github.com/picketd/picket/agent/internal/workload/rollout"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// Manager runs the Jobs. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	specs     *specs.Manager
	hosts     *hosts.Manager
	localPods *localpods.Manager
	progress  *progress.Manager
	secrets   *secrets.Manager
	tags      *tags.Manager
	rollout   *rollout.Manager

	runs        map[types.NamespacedName]*run // by the name of the entry
	sync        syncState
	reboots     reboots
	podsKnown   bool            // containerd has listed the containers, and is reachable
	publishPace core.Pace       // limits how often the status of a Job is computed
	committing  objects.Content // the hash of the Job that this host has written last
	nextForget  time.Time       // when to delete the finishes and stages of deleted Jobs; zero is never
}

// run is this host's state of one Job.
type run struct {
	*specs.Entry
	m    *Manager
	name types.NamespacedName // of the entry

	record job.Record
	stored bool // the state file has a record under the name
	// mayBeForgotten is set if the saved record was unreadable.
	mayBeForgotten bool
	// createdHere is set if this agent has created the Job, so that no earlier agent can have run it.
	createdHere bool
	createError string    // see job.Observed
	writeDue    time.Time // since when this door has had a finish or a deletion to write; zero if it has none
	stalled     bool      // see job.View
	reboot      rebootState
}

// New returns a Manager.
func New(
	env *core.Env, specs *specs.Manager, hosts *hosts.Manager, rebooter *reboot.Manager, localPods *localpods.Manager,
	progress *progress.Manager, secrets *secrets.Manager, tags *tags.Manager, rollout *rollout.Manager,
) (*Manager, error) {
	m := &Manager{
		Env: env, specs: specs, hosts: hosts, localPods: localPods, progress: progress, secrets: secrets, tags: tags, rollout: rollout,
		runs: map[types.NamespacedName]*run{},
	}
	m.sync, m.reboots = syncState{m: m, first: env.State.FirstSync()}, reboots{m: m, host: rebooter, stale: true}
	localPods.Pods.OnJobPodRemoved = env.Events.Forget // frequent Jobs must not displace the events of daemons
	records, err := env.State.JobRecords()
	if err != nil {
		return nil, fmt.Errorf("cannot read the records of Jobs: %w", err)
	}
	for key, record := range records {
		namespace, name, _ := strings.Cut(key, "/")
		r := m.runOf(types.NamespacedName{Namespace: namespace, Name: name})
		r.stored, r.mayBeForgotten = true, record == nil
		if record != nil {
			r.record = *record
		} else {
			m.Warn(reasons.StateDamaged, fmt.Errorf("this host's record of %s is unreadable", objects.WorkloadRef(r.name)))
		}
	}
	return m, nil
}

// runOf returns the run of an entry, and creates both if necessary.
func (m *Manager) runOf(name types.NamespacedName) *run {
	r, ok := m.runs[name]
	if !ok {
		r = &run{Entry: m.specs.EntryOf(name), m: m, name: name}
		m.runs[name] = r
	}
	return r
}

// BeforeCommit notes the writes of this agent. The origin of an object does not tell them from those before a loss of the state file.
func (m *Manager) BeforeCommit(writes []cluster.Write) {
	for _, w := range writes {
		if objects.IsJobKey(w.Key) {
			m.committing = w.Hash
		}
	}
}

// Apply applies a stored Job. object and b are the results of objects.Read for o.
func (m *Manager) Apply(o cluster.Object, object *batchv1.Job, b objects.Body) error {
	r := m.runOf(objects.EntryName(object.Namespace, object.Name))
	if r.Job != nil && r.Job.Object.UID != object.UID {
		r.dropJob() // its tombstone was overtaken, or it has lost against a concurrent creation
	}
	if r.Job == nil {
		r.createdHere = o.Origin == m.Node.Name && o.Version == cluster.Version{Generation: o.Birth, Hash: m.committing}
	}
	ds := job.AsDaemonSet(object)
	r.SetObject(ds, objects.Body{Since: b.Since, Revisions: daemonset.NextHistory(nil, ds, nil)}, m.Now())
	r.Job = &specs.Job{Object: object, Scope: b.Scope, Birth: o.Birth}
	if err := m.tags.ApplyImages(r.name); err != nil {
		m.Warn(reasons.UnreadableObject, err)
	}
	m.progress.OtherPods.SetDaemonSet(ds, r.Revisions)
	for _, w := range manifest.Warnings(object) {
		m.Events.Record(r.Reference(), corev1.EventTypeWarning, reasons.FieldNotHonoured, w.Field+": "+w.Text)
	}
	return m.ApplyFinish(r.name)
}

// ApplyFinish applies the stored finish of a Job, if there is one, and publishes the Job.
func (m *Manager) ApplyFinish(name types.NamespacedName) (err error) {
	r, ok := m.runs[name]
	if !ok || r.Job == nil {
		return nil
	}
	if o, ok := m.Store.Get(objects.FinishKey(name, r.Job.Object.UID)); ok {
		r.Job.Finish, err = objects.ReadFinish(o)
		if err != nil { // the Job has ended nevertheless
			r.Job.Finish = &job.Finish{Reason: reasons.UnreadableObject, Message: err.Error(), Time: r.Job.Object.CreationTimestamp}
		}
	}
	r.ClassesStale = true
	r.MarkDirty()
	r.updateNeeds()
	m.reboots.invalidate(r)
	if m.Node.Current != nil { // otherwise the agent is starting, and calls PublishAll
		r.publish()
	}
	return err
}

// ApplyDeletion applies the deletion of a Job. Its entry stays until its pods are gone.
func (m *Manager) ApplyDeletion(ref manifest.Ref) {
	r := m.runOf(objects.EntryName(ref.Namespace, ref.Name))
	if r.Job != nil {
		r.dropJob()
	}
	r.SetDeleted()
}

// dropJob forgets what belongs to the present Job of the name, except its pods and its record.
func (r *run) dropJob() {
	r.m.Events.Forget(r.Job.Object.UID)
	r.m.reboots.invalidate(r)
	r.m.tags.Digests.Set(r.name, objects.Images{})
	r.m.secrets.InvalidateNeeds()
	if r.m.nextForget.IsZero() {
		r.m.nextForget = r.m.Now().Add(core.Tick)
	}
	*r = run{Entry: r.Entry, m: r.m, name: r.name, record: r.record, stored: r.stored}
	r.SetDeleted()
}

// updateNeeds updates whether this host needs the Job's Secrets and images.
func (r *run) updateNeeds() {
	begun := r.record.UID == r.Job.Object.UID && r.record.State != ""
	if may := r.Job.Scope.Has(r.m.Node.Name) && r.Job.Finish == nil && (!begun || r.record.InTurn()); may != r.Job.MayRunHere {
		r.Job.MayRunHere = may
		r.m.secrets.InvalidateNeeds()
	}
}

// RunDue plans and publishes the Jobs that are due, for at most core.MaxRound. It returns how long the loop may sleep.
func (m *Manager) RunDue(ctx context.Context, now time.Time) (sleep time.Duration) {
	active, podsKnown := false, m.localPods.Adopted && m.ContainerdUp.Load()
	for name, d := range m.specs.Entries {
		if daemonset.IsJob(name.Name) { // a pod or a status may have created the entry
			m.runOf(name)
			if podsKnown != m.podsKnown {
				d.MarkDirty()
			}
			active = active || (d.Job != nil && (d.Job.Finish == nil || d.IsDue(now)))
		}
	}
	m.podsKnown = podsKnown
	sleep = m.sync.update(active, now)
	m.reboots.update()
	began := m.Now()
	for _, r := range m.runs {
		if m.Now().Sub(began) > core.MaxRound {
			return 0 // events and requests come first
		}
		if r.IsDue(now) {
			m.rollout.PlanSafely(r.name, r.Entry, now, func() { r.plan(ctx, now) })
		}
	}
	sleep = min(sleep, m.publishStale(now))
	for _, r := range m.runs {
		if r.IsDue(now) || m.reboots.stale {
			return 0
		}
		if at := r.WakeUp(); !at.IsZero() {
			sleep = min(sleep, at.Sub(now))
		}
	}
	return sleep
}
