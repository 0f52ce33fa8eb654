package rollout

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/chans"
)

// This file executes the decisions of the planner.

// executeDecision executes a decision in this order: save the planner's memory, act, send the status to other hosts.
func (m *Manager) executeDecision(ctx context.Context, name types.NamespacedName, d *specs.Entry, decision daemonset.Decision, now time.Time) {
	if !decision.WakeUp.IsZero() {
		d.WakeUpBy(decision.WakeUp)
	}
	if decision.MeasurePressure {
		chans.Signal(m.Comparison.PressureWanted)
	}

	// A turn begins only if that is on disk, because other hosts rely on it after a crash. Everything else continues on a full disk.
	memory := d.Memory
	memory.Failures, memory.Evictions, memory.Rollout = decision.Failures, decision.Evictions, decision.Memory
	memory.Pressure = m.Comparison.NextPressureWatch(d, decision.Actions)
	memory.Turn = d.Memory.Turn.After(d.Memory.Rollout.Updating, &decision, specs.CurrentRevision(d.Revisions), now)
	beginsTurn := d.Memory.BeginsTurn(memory)
	if err := m.saveMemory(name, d, memory); err != nil {
		d.WakeUpBy(now.Add(core.Tick))
		if beginsTurn {
			m.ReportFailure(reasons.NotRemembered, fmt.Errorf("cannot start the update of DaemonSet %s on this host: %w", name, err))
			d.StartFailed(err, now)
			return
		}
		d.Memory, d.MemoryUnsaved = memory, true
	}
	m.setAcknowledged(d, decision, now)

	mode := StopAlone
	switch {
	case beginsTurn:
		mode = StopForUpdate
	case !decision.Placement.ShouldContinue:
		mode = StopInOrder
	}
	for _, action := range decision.Actions {
		// ExecuteAction schedules a retry. Only a turn that cannot begin makes the host abstain, so that other hosts do not wait for it.
		err := m.ExecuteAction(ctx, name, d, action, mode, now)
		if err != nil && beginsTurn {
			d.StartFailed(err, now)
		}
	}
	if d.Object == nil {
		d.OwnStatus = decision.Status
		m.forgetWhenGone(name, d)
		return
	}

	if decision.Status.HasPod && fleetlevel.Level13.EnabledAt(m.Fleet.Level()) {
		decision.Status.LastStop = m.localPods.Pods.LastStops[name]
		decision.Status.LastTurn = memory.Turn.Of(decision.Status.Revision)
	}

	// The event and the recipients depend on how the status has changed, so they come before SetOwnStatus.
	m.recordRollout(d, d.OwnStatus, decision.Status)
	recipients := m.DirectRecipients(d, decision)
	d.SetOwnStatus(decision.Status)
	d.Stage.Untried = decision.Untried
	if decision.Untried {
		m.registry.CheckDefaultsSoon() // the first wave may need other canaries
	}
	m.startProbe(ctx, name, d)
	status := d.StatusToSend(decision, m.mustFlush(d, decision.Status), now).Encode()
	if err := m.Fleet.SetStatus(name.String(), status, recipients...); err != nil {
		d.WakeUpBy(now.Add(core.Tick))
	}
	m.saveAcknowledged(name, d, decision.Placement.ShouldRun)
	m.progress.Await(d, decision.Awaited, now)
	if decision.Raise {
		m.BumpRosterEntry(d, now)
	}

	// The remaining steps move the update of the whole fleet. Every host takes them, but only a door writes their results.
	m.excludeHosts(name, d, decision.Exclude)
	m.liftExclusions(name, d, decision.Returned, now)
	nextStage := m.checkWave(ctx, name, d, decision.Stage, now)
	m.AdvanceStage(name, d, nextStage, now)
	d.FollowWindow(now)
	if d.Tentative(now) == nil {
		m.tags.ResolveImages(ctx, name, d, now)
	}

	// A rollback removes the failed pod, so it waits until the failed host has reported the cause.
	awaitsCause := m.recordFailure(ctx, name, d, decision.Rollback)
	if decision.Rollback && !awaitsCause {
		m.rollBack(name, d)
	}
	m.reviewRollback(name, d, now)
	m.storeCompletion(name, d, now)
}

// recordRollout records an event when an update becomes stuck or blocked on this host.
func (m *Manager) recordRollout(d *specs.Entry, before, after daemonset.Status) {
	becomesStuck := after.Stuck && !before.Stuck
	isBlocked := after.Code == daemonset.CodeFailed || after.Code == daemonset.CodeHalted || after.Code == daemonset.CodeAside
	hasNewReason := after.Code != before.Code || after.Detail != before.Detail
	var reason string
	text := after.Reason
	switch {
	case becomesStuck && d.Memory.Rollout.Watch.Verdict.Halts():
		reason = reasons.FailedAfterUpdate
	case becomesStuck:
		reason = reasons.ProgressDeadlineExceeded
		if limit, _ := daemonset.MaxRestarts(d.Object); int(after.Trial.Disruptions) > limit {
			text = fmt.Sprintf("the update has failed before its deadline, after more than %d restarts: %s", limit, text)
		}
	case isBlocked && hasNewReason:
		reason = reasons.RolloutBlocked
	default:
		return
	}
	m.Log.Warn(text, "reason", reason, "daemonset", d.Object.Namespace+"/"+d.Object.Name)
	m.Events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.Object), corev1.EventTypeWarning, reason, text)
}

// StopMode is how an action of the kind Delete stops its pod.
type StopMode int

const (
	// StopAlone is for a cause that concerns only this pod.
	StopAlone StopMode = iota
	// StopForUpdate is for the deletion that begins the host's turn in an update.
	StopForUpdate
	// StopInOrder is for a pod that may no longer run on this host. The cause, such as a taint, may stop other pods too.
	StopInOrder
)

// ExecuteAction executes one action. It logs the reason, and records it as an event of the DaemonSet or the Job, or of the Node if the
// DaemonSet was deleted.
func (m *Manager) ExecuteAction(ctx context.Context, name types.NamespacedName, d *specs.Entry, action daemonset.Action, mode StopMode, now time.Time) error {
	about := m.Node.Reference()
	if d.Object != nil {
		about = d.Reference()
	}
	workload := slog.Any("daemonset", name)
	if d.Job != nil {
		workload = slog.Any("job", objects.WorkloadRef(name))
	}
	message, failed := action.Message, reasons.FailedCreate // Kubernetes' own reasons
	var err error
	switch action.Kind {
	case daemonset.Create:
		var pod string
		pod, err = m.localPods.CreatePod(d, action, now)
		message = "Created pod: " + pod + " (" + message + ")"
	case daemonset.Prepare, daemonset.Prefetch:
		err = m.localPods.PreparePod(name, d, action.Revision, action.Kind == daemonset.Prefetch, now)
	case daemonset.Discard:
		m.localPods.Pods.Discard(types.UID(action.UID), action.Message)
	case daemonset.Delete:
		failed = reasons.FailedDelete
		m.keepEvidence(ctx, name, d, types.UID(action.UID))
		err = m.stopPod(types.UID(action.UID), mode, action.Message, now)
	}
	if err != nil {
		m.Log.Error("cannot execute a pod action", workload, "reason", action.Reason, "error", err)
		m.Events.Record(about, corev1.EventTypeWarning, failed, err.Error())
		d.WakeUpBy(now.Add(core.Tick))
		return err
	}
	m.Log.Info(message, "reason", action.Reason, workload)
	if action.Reason != reasons.Preparing {
		m.Events.Record(about, action.EventType(), action.Reason, message)
	}
	return nil
}

func (m *Manager) stopPod(uid types.UID, mode StopMode, reason string, now time.Time) error {
	switch mode {
	case StopForUpdate:
		return m.localPods.Pods.StopForUpdate(uid, reason, now)
	case StopInOrder:
		return m.localPods.Pods.StopInOrder(uid, nil, reason, now)
	default:
		return m.localPods.Pods.Stop(uid, nil, reason, now)
	}
}

// stopAll stops the pods of a DaemonSet on a host that is no longer in the fleet.
func (m *Manager) stopAll(name types.NamespacedName, d *specs.Entry, now time.Time) {
	m.localPods.Pods.DiscardAll(name, m.RemovedReason)
	for _, h := range m.localPods.Pods.ByOwner.Of(name) {
		if err := m.localPods.Pods.StopInOrder(h.Pod.UID, nil, m.RemovedReason, now); err != nil {
			m.Log.Error("cannot delete a pod", "daemonset", name, "reason", reasons.SuccessfulDelete, "error", err)
			d.WakeUpBy(now.Add(core.Tick))
		}
	}
	d.SetOwnStatus(daemonset.Status{Node: m.Node.Name})
	d.Memory.Rollout = daemonset.Memory{Away: d.Memory.Rollout.Away}
	_ = m.Fleet.SetStatus(name.String(), nil)
}

// forgetWhenGone drops a deleted DaemonSet once its last pod has gone, here and elsewhere.
func (m *Manager) forgetWhenGone(name types.NamespacedName, d *specs.Entry) {
	if m.localPods.Pods.ByOwner.HasAny(name) {
		_ = m.Fleet.SetStatus(name.String(), d.OwnStatus.Encode())
		return
	}
	_ = m.Fleet.SetStatus(name.String(), nil)
	if !m.progress.ReportedElsewhere(d) {
		delete(m.specs.Entries, name)
		delete(m.progress.Excluded, name)
		delete(m.localPods.Pods.LastStops, name)
		m.progress.OtherPods.Forget(name)
		if err := errors.Join(m.saveMemory(name, d, state.Memory{}), m.State.DeleteEvidence(name.String())); err != nil {
			m.Log.Warn("cannot remove the rollout state of a deleted DaemonSet", "daemonset", name, "error", err)
		}
	}
}
