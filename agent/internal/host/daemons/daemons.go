// Package daemons stops, starts and restarts single daemons on this host, and describes them. The host owns its stops: they are in its
// state file, and its Report shows them to the fleet. So a stop needs no door.
package daemons

import (
	"fmt"
	"net/http"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/stopped"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// Manager owns nodes.Report.Stopped of this host. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	specs *specs.Manager
	hosts *hosts.Manager
	pods  *pods.Set

	nextSave time.Time // zero unless the stops are not saved
}

// New returns a Manager, and loads the stops. Call it before the Report is saved.
func New(env *core.Env, specs *specs.Manager, hosts *hosts.Manager, pods *pods.Set) *Manager {
	m := &Manager{Env: env, specs: specs, hosts: hosts, pods: pods}
	list, err := env.State.LoadStops()
	if err != nil {
		list = m.recoverStops(err)
	}
	env.Node.Report.Stopped = list
	return m
}

// recoverStops returns the stops that the host has last reported to the fleet, and schedules their save.
func (m *Manager) recoverStops(cause error) stopped.List {
	reported, err := nodes.StoredReport(m.Store, m.Node.Name)
	if err != nil {
		m.Warn(reasons.StateDamaged, fmt.Errorf("cannot read which daemons are stopped on this host, so all of them start: %w", cause))
		return nil
	}

	m.Log.Warn("cannot read which daemons are stopped on this host; using its last report", "error", cause)
	m.nextSave = m.Now()
	return reported.Stopped
}

// Result is the effect of an action.
type Result struct {
	Changed bool
	// Warning is set if the action is not saved yet, or lets an update continue.
	Warning string
}

// Act executes an action. It does not wait for the pod.
func (m *Manager) Act(name types.NamespacedName, action stopped.Action, user string) (Result, error) {
	stops := m.Node.Report.Stopped
	isStopped := stops.Of(name.Namespace, name.Name) != nil

	switch {
	case isStopped && action == stopped.ActionStop:
		return Result{}, nil
	case isStopped:
		m.Log.Info("a user has started a daemon on this host", "daemonset", name, "user", user)
		return m.setStops(stops.Without(name.Namespace, name.Name)), nil
	}

	if err := m.checkSelected(name); err != nil {
		return Result{}, err
	}
	switch action {
	case stopped.ActionStop:
		return m.stop(name, user)
	case stopped.ActionRestart:
		return Result{Changed: true}, m.stopPods(name, "restarted by "+user)
	}
	return Result{}, nil
}

// checkSelected refuses a DaemonSet that does not exist, or that neither selects this host nor has a pod here.
func (m *Manager) checkSelected(name types.NamespacedName) error {
	if m.pods.ByOwner.HasActive(name) && !daemonset.IsJob(name.Name) {
		return nil
	}
	d := m.entryOf(name)
	if d == nil {
		return apierrors.NewNotFound(objects.ResourceDaemonSets, name.Name)
	}
	if p := daemonset.Select(d.Object, m.Node.Current); !p.ShouldRun {
		return refusal("DaemonSet %s does not run on %s: %s. To list its hosts, run: picket why ds/%s -n %s",
			name, m.Node.Name, p.Reason, name.Name, name.Namespace)
	}
	return nil
}

// entryOf returns the entry of a DaemonSet that exists, or nil.
func (m *Manager) entryOf(name types.NamespacedName) *specs.Entry {
	if d := m.specs.Entries[name]; d != nil && d.Object != nil && d.Job == nil {
		return d
	}
	return nil
}

func refusal(format string, args ...any) error {
	return &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: http.StatusConflict, Reason: metav1.StatusReasonConflict, Message: fmt.Sprintf(format, args...),
	}}
}

func (m *Manager) stop(name types.NamespacedName, user string) (Result, error) {
	if !fleetlevel.Level13.EnabledAt(m.Fleet.Level()) {
		return Result{}, refusal("cannot stop a daemon yet, because release 1.4.0 would ignore the stop: upgrade all hosts, and run picket finish-upgrade")
	}

	stop := stopped.Stop{Namespace: name.Namespace, DaemonSet: name.Name, User: user, Since: m.FleetNow().UTC().Truncate(time.Second)}
	result := m.setStops(append(m.Node.Report.Stopped.Without(name.Namespace, name.Name), stop))
	if result.Warning == "" && m.isTryingUpdate(name) {
		result.Warning = fmt.Sprintf("%s was trying an update, which may now continue on another host. To go back, run: picket rollout undo ds/%s -n %s",
			m.Node.Name, name.Name, name.Namespace)
	}
	return result, m.stopPods(name, "stopped by "+user)
}

// isTryingUpdate reports whether other hosts may be waiting for this host's new pod.
func (m *Manager) isTryingUpdate(name types.NamespacedName) bool {
	d := m.entryOf(name)
	if d == nil {
		return false
	}
	othersAreOld := d.Object.Status.UpdatedNumberScheduled < d.Object.Status.DesiredNumberScheduled
	return othersAreOld && d.OwnStatus.HasPod && d.OwnStatus.Updated && !revisionmeta.HasFailed(d.Object)
}

// stopPods does not leave the pods to the planner, which may be waiting for other hosts.
func (m *Manager) stopPods(name types.NamespacedName, reason string) error {
	m.specs.EntryOf(name).MarkDirty()
	for _, h := range m.pods.ByOwner.Of(name) {
		m.Log.Info("stopping a daemon's pod: "+reason, "daemonset", name, "pod", h.Pod.Name)
		if err := m.pods.StopByHand(h, reason, m.Now()); err != nil {
			return core.AsStatus(err)
		}
	}
	return nil
}

// setStops applies the list even if it cannot be saved, because a user may stop the daemon that has filled the disk.
func (m *Manager) setStops(list stopped.List) Result {
	m.Node.Report.Stopped = list
	result := Result{Changed: true}
	if err := m.save(); err != nil {
		result.Warning = fmt.Sprintf("%s cannot save the change, so a restart of picketd or a reboot would undo it. It keeps trying: %v", m.Node.Name, err)
	}
	m.hosts.PublishNode(m.Node)
	m.hosts.SaveReport()
	return result
}

func (m *Manager) save() error {
	m.nextSave = time.Time{}
	err := m.State.SaveStops(m.Node.Report.Stopped)
	if err != nil {
		m.nextSave = m.Now().Add(core.Tick)
	}
	return err
}

// SaveTask is the next attempt to save the stops.
func (m *Manager) SaveTask() core.Task {
	return core.Task{Due: &m.nextSave, Run: func() { _ = m.save() }} // the condition StorageFailed reports the disk
}
