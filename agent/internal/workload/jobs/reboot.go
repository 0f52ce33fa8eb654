package jobs

import (
	"cmp"
	"reflect"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/host/reboot"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
)

// reboots connects the Jobs that reboot hosts to package reboot.
type reboots struct {
	m     *Manager
	host  *reboot.Manager
	stale bool // the Jobs that host knows may be outdated
}

// rebootState is the part of a run that concerns its reboot.
type rebootState struct {
	observed job.Machine // in the last plan
	checking bool        // whether a reboot is required has been asked
	required *bool
	failure  string           // of that check, or of the request
	check    *job.CheckResult // of the user's command that is being repeated; nil if there is none
}

func (r *run) reboots() bool { return r.Job != nil && job.OptionsOf(r.Job.Object).Reboots() }

// invalidate records that a Job has changed.
func (b *reboots) invalidate(r *run) { b.stale = b.stale || r.reboots() }

// update plans the Jobs for which the state of this host has changed, or all of them after a change of one.
func (b *reboots) update() {
	var interval time.Duration
	for _, r := range b.m.runs {
		if r.Job == nil || (r.Job.Finish != nil && !r.record.InTurn()) || !r.reboots() {
			continue
		}
		if r.record.InTurn() {
			interval = reboot.TurnInterval
		} else if r.Job.Scope.Has(b.m.Node.Name) {
			interval = cmp.Or(interval, reboot.InspectInterval)
		}
		if b.stale || !reflect.DeepEqual(b.machine(r), r.reboot.observed) {
			r.MarkDirty()
			r.StatusStale = true
		}
	}
	b.host.Watch(interval)
	if b.stale {
		b.announce()
		b.stale = false
	}
}

// announce passes the unfinished Jobs to package reboot.
func (b *reboots) announce() {
	var list []reboot.Job
	for _, r := range b.m.runs {
		if !r.reboots() || r.Job.Finish != nil {
			continue
		}
		j := reboot.Job{UID: r.Job.Object.UID, Name: r.displayName(), Deadline: job.OptionsOf(r.Job.Object).Deadline}
		if r.record.UID == j.UID && r.record.State == job.Rebooting {
			j.Began = r.record.Since
		}
		list = append(list, j)
	}
	b.host.SetJobs(list)
}

func (r *run) displayName() string { return r.name.Namespace + "/" + r.Job.Object.Name }

// olderThan returns job.View.Older for a Job.
func (b *reboots) olderThan(r *run) string {
	if !r.reboots() {
		return ""
	}
	oldest := r
	for _, other := range b.m.runs {
		if other.reboots() && other.Job.Finish == nil && job.Compare(other.Job.Object, oldest.Job.Object) < 0 {
			oldest = other
		}
	}
	if oldest == r {
		return ""
	}
	return oldest.displayName()
}

// observe returns job.Self.Machine for a plan.
func (b *reboots) observe(r *run) job.Machine {
	if r.reboots() {
		r.reboot.observed = b.machine(r)
	}
	return r.reboot.observed
}

func (b *reboots) machine(r *run) job.Machine {
	m, requested := b.m, b.host.RequestedFor()
	machine := job.Machine{
		BootID: b.host.BootID(), Unable: cmp.Or(r.reboot.failure, b.host.Unable()), Required: r.reboot.required, Daemons: map[string]bool{},
		Ready:     m.localPods.Adopted && m.hosts.Status.Ready().Status == corev1.ConditionTrue,
		OtherTurn: requested != "" && requested != r.Job.Object.UID, Restarts: map[string]int32{}, System: b.host.System(),
	}
	if r.reboot.check != nil {
		machine.Check = *r.reboot.check
	}
	var awaited []string
	if r.record.UID == r.Job.Object.UID {
		awaited = r.record.Daemons
	}
	if obstacles := b.addDaemons(&machine, awaited); len(obstacles) > 0 {
		machine.Obstacle = slices.Min(obstacles)
	}
	for _, other := range m.runs {
		machine.OtherTurn = machine.OtherTurn || (other != r && other.reboots() && other.record.UID == other.Job.Object.UID && other.record.InTurn())
	}
	return machine
}

// addDaemons adds the DaemonSets of this host to a Machine. It returns a message for each daemon that a reboot would end for good, if
// it is available, or is awaited because it was available when the turn began.
func (b *reboots) addDaemons(machine *job.Machine, awaited []string) (obstacles []string) {
	for name, d := range b.m.specs.Entries {
		if d.Object == nil || d.Job != nil {
			continue
		}
		own, placement := &d.OwnStatus, daemonset.Place(d.Object, b.m.Node.Current)
		if own.HasPod || placement.ShouldContinue {
			machine.Daemons[name.String()] = own.Available && !own.Unstable
			machine.Restarts[name.String()] = own.Restarts
			if own.Unstable {
				machine.Unstable = append(machine.Unstable, name.String())
			}
			machine.Ready = machine.Ready && own.Generation > 0 // otherwise it has not been planned since the agent's start
		}
		needed := own.Available || (own.HasPod && slices.Contains(awaited, name.String()))
		if needed && placement.ShouldContinue && !placement.ShouldRun {
			obstacles = append(obstacles, job.TaintObstacle(name.String(), placement.Reason))
		}
	}
	slices.Sort(machine.Unstable)
	return obstacles
}

// execute executes the part of a decision that concerns the reboot. The record is saved, and the status is sent.
func (b *reboots) execute(r *run, decision job.Decision) {
	uid := r.Job.Object.UID
	isCurrent := func() bool { return r.Job != nil && r.Job.Object.UID == uid }
	if decision.CheckRequired && !r.reboot.checking {
		r.reboot.checking = true
		b.host.CheckRequired(func(required bool, err error) {
			switch {
			case !isCurrent():
			case err != nil:
				r.reboot.failure = err.Error()
			default:
				r.reboot.required = &required
			}
		})
	}
	b.runCheck(r, decision.Check, isCurrent)
	if decision.Reboot {
		b.announce()
		b.host.Request(uid, func(err error) {
			if isCurrent() {
				r.reboot.failure = err.Error()
			}
		})
	}
}

// runCheck repeats a user's command until it succeeds, or the planner no longer asks for it.
func (b *reboots) runCheck(r *run, c job.Check, isCurrent func() bool) {
	if r.reboot.check != nil && r.reboot.check.Check == c {
		return
	}
	r.reboot.check = nil
	if c.Command == "" {
		return
	}
	result := &job.CheckResult{Check: c}
	r.reboot.check = result
	b.host.RunCheck(c.Command, func(err error) (again bool) {
		failure := nodes.MessageOf(err)
		if failure != "" && failure != result.Failure { // other hosts receive only the first words
			b.m.Log.Warn("the check of a reboot has not succeeded; will retry", "command", c.Command, "error", err)
		}
		result.Passed, result.Failure = err == nil, failure
		return err != nil && isCurrent() && r.reboot.check == result
	})
}
