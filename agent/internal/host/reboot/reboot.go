// Package reboot reboots this host for a Job, and marks the Nodes of all hosts that reboot on purpose. Package jobs decides when.
package reboot

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/decodelimit"
)

const (
	// RequestDelay lets the mark and the host's status reach the other hosts before the shutdown begins.
	RequestDelay = 2 * time.Second
	// InspectInterval is how often the agent calls Inspect.
	InspectInterval = 10 * time.Second

	commandTimeout = time.Minute
)

// Job is an unfinished Job that reboots hosts.
type Job struct {
	UID      types.UID
	Name     string        // namespace/name
	Deadline time.Duration // for the return of a host
	Began    time.Time     // when this host saved that it reboots; zero before that, and after its turn
}

// Manager owns nodes.Report.Reboot of this host, and Node.Rebooting of all hosts. Its methods run in the agent's loop, except Inspect.
type Manager struct {
	*core.Env
	hosts   *hosts.Manager
	machine Machine // nil if picketd is not the machine's service

	jobs      []Job
	marks     marks
	system    systemWatch
	pending   *request
	requested types.UID // the Job for which systemd was asked in this boot
}

// request is a reboot that waits for RequestDelay.
type request struct {
	job    types.UID
	due    time.Time
	failed func(error)
	// inspecting is set while the system is inspected for the last time.
	inspecting bool
}

// New returns a Manager, and restores the turn that this host had announced before its reboot. Call it before the Report is saved.
// machine may be nil.
func New(env *core.Env, hosts *hosts.Manager, machine Machine) *Manager {
	m := &Manager{Env: env, hosts: hosts, machine: machine, marks: newMarks()}
	if machine == nil {
		return m
	}
	var stored struct{ Reboot nodes.RebootReport }
	if o, ok := env.Store.Get(nodes.Key(env.Node.Name)); ok && !o.Deleted {
		_ = decodelimit.Collection.Unmarshal(o.Body, &stored) // package ownnode reports the error
	}
	env.Node.Report.Info.BootID = machine.BootID()
	env.Node.Report.Reboot = nodes.RebootReport{Support: m.support(), Need: machine.Need(), Turn: stored.Reboot.Turn}
	m.HostChanged(env.Node)
	if r := env.State.RebootRequest(); r.BootID == m.BootID() {
		m.requested = r.Job
	}
	return m
}

// BootID identifies the present boot of this host.
func (m *Manager) BootID() string { return m.Node.Report.Info.BootID }

// Unable returns why this host cannot reboot; "" if it can.
func (m *Manager) Unable() string { return m.Node.Report.Reboot.Support.Obstacle() }

func (m *Manager) support() fleetinfo.RebootSupport {
	switch {
	case m.machine == nil || m.machine.BootID() == "":
		return fleetinfo.RebootNoService
	case m.Fleet.Roster.IsEphemeral(m.Node.Name):
		return fleetinfo.RebootEphemeral
	case !m.machine.StartsAtBoot():
		return fleetinfo.RebootNotEnabled
	}
	return fleetinfo.RebootSupported
}

// HasMachine reports whether picketd is the machine's service. Otherwise Inspect must not be called.
func (m *Manager) HasMachine() bool { return m.machine != nil }

// Inspect publishes whether this host can reboot, and whether it needs to. It runs outside the loop, because it reads the disk.
func (m *Manager) Inspect(ctx context.Context) error {
	support, need := m.support(), m.machine.Need()
	_ = m.Do(ctx, func() error { // it fails only when the agent stops
		if r := &m.Node.Report.Reboot; r.Support != support || r.Need != need {
			r.Support, r.Need = support, need
			m.hosts.PublishNode(m.Node)
			m.hosts.SaveReport()
		}
		return nil
	})
	return nil
}

// CheckRequired finds out whether this host requires a reboot, and then calls done in the loop. An error means that this is unknown.
func (m *Manager) CheckRequired(done func(required bool, err error)) {
	m.inBackground(func(ctx context.Context) func() {
		required, err := false, errors.New(fleetinfo.RebootNoService.Obstacle())
		if m.machine != nil {
			required, err = m.machine.IsRequired(ctx)
		}
		if err != nil {
			err = fmt.Errorf("cannot determine whether a reboot is required: %w", err)
		}
		return func() { done(required, err) }
	})
}

// inBackground runs work outside the loop, and then its result in the loop.
func (m *Manager) inBackground(work func(context.Context) func()) {
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
		defer cancel()
		result := work(ctx)
		_ = m.Do(context.Background(), func() error { result(); return nil }) // it fails only when the agent stops
	}()
}

// SetJobs sets all unfinished Jobs that reboot hosts. It announces or ends the turn of this host.
func (m *Manager) SetJobs(jobs []Job) {
	m.jobs = jobs
	turn := nodes.RebootTurn{}
	for _, j := range jobs {
		if since := j.Began.Truncate(time.Second).UTC(); !j.Began.IsZero() {
			turn = nodes.RebootTurn{UID: j.UID, Job: j.Name, Since: since, Deadline: since.Add(j.Deadline)}
		}
	}
	m.announce(turn)
}

func (m *Manager) announce(turn nodes.RebootTurn) {
	if r := &m.Node.Report.Reboot; r.Turn != turn {
		r.Turn = turn
		m.HostChanged(m.Node)
		m.hosts.SaveReport()
	}
}

// Request reboots this host after RequestDelay, or later if it is busy, unless the Job has ended by then.
// The caller must have saved that the host reboots, and
// must have passed the Job to SetJobs. If the reboot does not begin, Request calls failed in the loop.
func (m *Manager) Request(job types.UID, failed func(error)) {
	m.pending = &request{job: job, due: m.Now().Add(RequestDelay), failed: failed}
}

// RequestedFor returns the Job for which this host is about to go down, even if that Job has ended or was deleted; "" if there is none.
func (m *Manager) RequestedFor() types.UID {
	if m.pending != nil {
		return m.pending.job
	}
	return m.requested
}

// setRequested saves the Job for RequestedFor, so that it outlasts a restart of the agent.
func (m *Manager) setRequested(job types.UID) error {
	if err := m.State.SetRebootRequest(state.RebootRequest{Job: job, BootID: m.BootID()}); err != nil {
		return fmt.Errorf("cannot write to the state file: %w", err)
	}
	m.requested = job
	return nil
}

// RunDue updates the marks, and passes a request to systemd when it is due. It returns how long the loop may sleep.
func (m *Manager) RunDue(_ context.Context, now time.Time) time.Duration {
	sleep := min(m.updateMarks(now), m.inspectSystem(now))
	switch r := m.pending; {
	case r == nil || r.inspecting:
	case now.Before(r.due):
		sleep = min(sleep, r.due.Sub(now))
	default:
		m.executeUnlessBusy(r)
	}
	return sleep
}

// executeUnlessBusy postpones a request if a package manager or an inhibitor has appeared since the planner's decision.
func (m *Manager) executeUnlessBusy(r *request) {
	r.inspecting = true
	m.inBackground(func(ctx context.Context) func() {
		busy := m.machine.Inspect(ctx).Busy != ""
		return func() {
			r.inspecting, r.due = false, m.Now().Add(TurnInterval)
			if j, _ := m.job(r.job); m.pending == r && (!busy || j.Began.IsZero()) {
				m.pending = nil
				m.execute(*r)
			}
		}
	})
}

func (m *Manager) execute(r request) {
	j, unfinished := m.job(r.job)
	if !unfinished || j.Began.IsZero() {
		return
	}
	fail := func(err error) {
		err = fmt.Errorf("cannot reboot: %w", err)
		m.Warn(reasons.RebootFailed, err)
		r.failed(err)
	}
	if err := m.setRequested(r.job); err != nil {
		fail(err)
		return
	}
	m.Inform(reasons.Rebooting, "rebooting this host for the Job "+j.Name)
	m.inBackground(func(ctx context.Context) func() {
		var err error
		if obstacle := m.support().Obstacle(); obstacle != "" {
			err = errors.New(obstacle)
		} else {
			err = m.machine.Reboot(ctx)
		}
		return func() {
			if err != nil && !m.hosts.Status.GoingDown { // the shutdown may end systemctl before it has its response
				fail(errors.Join(err, m.setRequested("")))
			}
		}
	})
}

func (m *Manager) job(uid types.UID) (Job, bool) {
	if i := slices.IndexFunc(m.jobs, func(j Job) bool { return j.UID == uid }); i >= 0 {
		return m.jobs[i], true
	}
	return Job{}, false
}
