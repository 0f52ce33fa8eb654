package rollout

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/progress"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/agent/internal/network/endpoints"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/protect"
)

// RunDue plans the DaemonSets that are due, for at most core.MaxRound. It returns how long the loop may sleep.
func (m *Manager) RunDue(ctx context.Context, now time.Time) (sleep time.Duration) {
	sleep = core.Tick
	for name, d := range m.specs.Entries {
		if m.Now().Sub(now) > core.MaxRound {
			return 0 // events and requests come first
		}
		if daemonset.IsJob(name.Name) {
			continue
		}
		m.progress.RefreshClasses(d)
		if d.IsDue(now) {
			began := m.Now()
			m.PlanSafely(name, d, now, func() { m.planDaemonSet(ctx, name, d, now) })
			m.ObservePlan(m.Now().Sub(began))
		}
		if at := d.WakeUp(); !at.IsZero() {
			sleep = min(sleep, max(at.Sub(now), 0))
		}
	}
	return sleep
}

// PlanSafely calls plan for a DaemonSet or a Job, and recovers from a panic, so that the other workloads are still planned.
func (m *Manager) PlanSafely(name types.NamespacedName, d *specs.Entry, now time.Time, plan func()) {
	if err := m.Recover(plan); err != nil {
		m.ReportFailure(reasons.Panic, fmt.Errorf("cannot reconcile %s because of an %w", objects.WorkloadRef(name), err))
		d.WakeUpBy(now.Add(time.Minute))
	}
}

// planDaemonSet runs the planner (daemonset.Plan) for one DaemonSet, and executes its decision.
func (m *Manager) planDaemonSet(ctx context.Context, name types.NamespacedName, d *specs.Entry, now time.Time) {
	d.BeginPlan()
	defer m.Comparison.Follow(name, d)
	if !m.localPods.Adopted {
		return // the running containers are not known yet
	}
	if m.RemovedReason != "" {
		m.stopAll(name, d, now)
		return
	}
	if m.OutdatedReason != "" {
		return // this agent cannot read the fleet's objects: decide nothing
	}
	if !d.Known || (m.hosts.Status.GoingDown || m.isBehind(name)) && m.localPods.Pods.ByOwner.HasActive(name) {
		return // the DaemonSet is unknown or outdated, or its pods are about to be stopped
	}
	for _, until := range []time.Time{
		m.conflicts.WaitForMergeUntil(d), m.localPods.AwaitNode(name, d, now), m.secrets.AwaitContents(d, now), m.reviewStage(name, d, now),
	} {
		if now.Before(until) {
			d.WakeUpBy(until)
			return
		}
	}
	if d.Object != nil {
		if err := m.localPods.ClaimStrays(name, d, now); err != nil {
			m.Log.Error("cannot reconcile a DaemonSet", "daemonset", name, "error", err)
			m.Events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.Object), corev1.EventTypeWarning, reasons.FailedCreate, err.Error())
			d.WakeUpBy(now.Add(core.Tick))
			return
		}
	}
	began := m.Now()
	view := m.plannerView(name, d)
	// A host acknowledges a tentative revision without acting on it. Otherwise the sides of a new partition would exclude each other.
	tentative := d.Object != nil && d.Tentative(now) != nil
	if tentative {
		d.WakeUpBy(d.TentativeUntil())
	} else if d.Object != nil {
		m.markPodConfigs(name, d, now)
		m.localPods.DiscardOutdatedWarm(name, d)
		m.relabelUnchanged(ctx, name, d, now)
	}
	observed := m.localPods.Observed(name, d)
	if tentative {
		for i := range observed.Pods {
			observed.Pods[i].Undecided = true
		}
	}
	observed.Failures, observed.Evictions, observed.Memory, observed.Said = d.Memory.Failures, d.Memory.Evictions, d.Memory.Rollout, d.Acknowledged
	m.retryDisk(name, d, now)
	d.Failed.MarkWarm(observed.Warm)
	d.Probe.MarkWarm(observed.Warm)
	observed.Found = daemonset.StartupState{Version: d.LoadedVersion, Entry: m.initialEntry}
	observed.LostDisk = m.mayHaveLostDisk(d)
	observed.Comparison = m.Comparison.StateOf(name, d, observed.Pods)
	// With Count, an idle host records that a failed peer knew it, before joins push that peer's roster out of its memory.
	counted := d.Object != nil && daemonset.CountsUnreachable(d.Object) && d.Classes.Count[daemonset.ClassTroubled] > 0
	late := d.Object != nil && d.Object.Status.ObservedGeneration < d.Object.Generation && !now.Before(d.ChangedAt.Add(progress.LateAfter))
	if confirm := d.TakeConfirmation(now); d.Object != nil && (confirm || counted || late || d.Classes.Count[daemonset.ClassPending] > 0 || view.NeedsOthers(observed)) {
		view.Others, view.Peers = m.progress.PeersOf(d)
	}
	view.Ran = view.Ran && !m.hasNewSecrets(d, view, observed)
	decision := daemonset.Plan(view, daemonset.Self{Node: m.Node.Current}, observed, now)
	m.Comparison.NameAnomaly(name, &decision.Status)
	d.PlanPace = m.PaceSince(began) // excludes the disk writes of executeDecision
	if !decision.Status.WaitsForTurn() && (len(d.Waves) == 0 || !m.Fleet.SelfIsDoor()) {
		d.PlanPace = d.PlanPace.AtLeast(core.BatchPause(len(m.hosts.Roster))) // no status lets this host start a turn or a wave
	}
	if m.hosts.Status.GoingDown || tentative {
		decision = statusOnly(decision, d.Memory)
	}
	m.executeDecision(ctx, name, d, decision, now)
}

// markPodConfigs records which contents of ConfigMaps and Secrets the pods of a DaemonSet count as having.
func (m *Manager) markPodConfigs(name types.NamespacedName, d *specs.Entry, now time.Time) {
	m.localPods.Pods.BackfillConfig(name, m.specs.InitialConfigOf)
	if adopted := protect.CopyOf(d.Object.Annotations).Adopted; adopted > 0 && adopted == d.Common.Changes {
		m.localPods.Pods.AdoptConfig(name, m.specs.InitialConfigOf)
	}
	if d.RestartConfig() != "" {
		m.localPods.Pods.MarkMixedConfig(name, m.specs.HasCurrentConfig, now)
	}
}

// executeDecision executes a decision in this order: save the planner's memory, act, send the status to other hosts.
func (m *Manager) executeDecision(ctx context.Context, name types.NamespacedName, d *specs.Entry, decision daemonset.Decision, now time.Time) {
	if !decision.WakeUp.IsZero() {
		d.WakeUpBy(decision.WakeUp)
	}
	memory := d.Memory
	memory.Failures, memory.Evictions, memory.Rollout = decision.Failures, decision.Evictions, decision.Memory
	begins := d.Memory.BeginsTurn(memory)
	if err := m.saveMemory(name, d, memory); err != nil {
		d.WakeUpBy(now.Add(core.Tick))
		if begins {
			m.ReportFailure(reasons.NotRemembered, fmt.Errorf("cannot start the update of DaemonSet %s on this host: %w", name, err))
			d.StartFailed(err, now)
			return
		}
		d.Memory, d.MemoryUnsaved = memory, true
	}
	m.setAcknowledged(d, decision, now)
	mode := StopAlone
	switch {
	case begins:
		mode = StopForUpdate
	case !decision.Placement.ShouldContinue:
		mode = StopInOrder
	}
	for _, action := range decision.Actions {
		if err := m.ExecuteAction(ctx, name, d, action, mode, now); err != nil && begins { // otherwise the next plan comes sooner
			d.StartFailed(err, now)
		}
	}
	if d.Object == nil {
		d.OwnStatus = decision.Status
		m.forgetWhenGone(name, d)
		return
	}
	m.recordRollout(d, d.OwnStatus, decision.Status)
	waiting := m.DirectRecipients(d, decision)
	d.SetOwnStatus(decision.Status)
	d.Stage.Untried = decision.Untried
	if decision.Untried {
		m.registry.CheckDefaultsSoon() // the first wave may need other canaries
	}
	m.startProbe(ctx, name, d)
	if err := m.Fleet.SetStatus(name.String(), d.StatusToSend(decision, m.mustFlush(d, decision.Status), now).Encode(), waiting...); err != nil {
		d.WakeUpBy(now.Add(core.Tick))
	}
	m.saveAcknowledged(name, d, decision.Placement.ShouldRun)
	m.progress.Await(d, decision.Awaited, now)
	if decision.Raise {
		m.BumpRosterEntry(d, now)
	}
	m.excludeHosts(name, d, decision.Exclude)
	m.liftExclusions(name, d, decision.Returned, now)
	m.AdvanceStage(name, d, m.checkWave(ctx, name, d, decision.Stage, now), now)
	d.FollowWindow(now)
	if d.Tentative(now) == nil {
		m.tags.ResolveImages(ctx, name, d, now)
	}
	if m.recordFailure(ctx, name, d, decision.Rollback) && decision.Rollback {
		m.rollBack(name, d)
	}
	m.reviewRollback(name, d, now)
}

// mustFlush reports whether a status must not be held back: this host is shutting down, or proxies send traffic to a pod that is not ready.
func (m *Manager) mustFlush(d *specs.Entry, s daemonset.Status) bool {
	if m.hosts.Status.GoingDown || !d.InvalidatesEndpoint(s) {
		return m.hosts.Status.GoingDown
	}
	podLabels := d.Object.Spec.Template.Labels
	if h := m.localPods.Pods.ByUID[s.PodUID]; h != nil {
		podLabels = labels.Merge(podLabels, h.Pod.Labels) // with those of its Node
	}
	return endpoints.AnySelects(m.Cache, d.Object.Namespace, podLabels)
}

// MaxDirect is the largest fleet in which hosts acknowledge a new view directly. All hosts do so at the same time, and each needs a
// connection to each waiting host. In a larger fleet, relaying through neighbours is faster.
const MaxDirect = 10

// MaxDirectNext limits the next hosts that get a status directly, because each costs a TLS handshake. Neighbours relay it to the others.
const MaxDirectNext = 4

// DirectRecipients returns the hosts that get this host's status directly: the hosts whose turn is next and, when this host acknowledges a
// new view, the host where the DaemonSet was written, because users watch the update there.
func (m *Manager) DirectRecipients(d *specs.Entry, decision daemonset.Decision) []string {
	next := slices.Clip(decision.Next[:min(len(decision.Next), MaxDirectNext)])
	switch s := decision.Status; {
	case s.View == d.OwnStatus.View && s.Stuck == d.OwnStatus.Stuck && (s.Updating || s.WaitsForTurn() && d.OwnStatus.Available):
		return nil // they keep waiting for this host
	case s.View == d.OwnStatus.View || len(decision.Next) == 0 && (len(d.Waves) == 0 || !d.IsPending()):
		return next
	case len(m.hosts.Roster) > MaxDirect:
		return nil
	}
	return append(next, m.specs.OriginOf(d))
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
		m.progress.OtherPods.Forget(name)
		if err := errors.Join(m.saveMemory(name, d, state.Memory{}), m.State.DeleteEvidence(name.String())); err != nil {
			m.Log.Warn("cannot remove the rollout state of a deleted DaemonSet", "daemonset", name, "error", err)
		}
	}
}

// stopAll stops the pods of a DaemonSet on a host that is no longer in the fleet.
func (m *Manager) stopAll(name types.NamespacedName, d *specs.Entry, now time.Time) {
	m.localPods.Pods.DiscardAll(name, m.RemovedReason)
	for _, h := range m.localPods.Pods.ByOwner.Of(name) {
		if err := m.localPods.Pods.StopInOrder(h.Pod.UID, nil, m.RemovedReason, now); err != nil {
			m.Log.Error("cannot delete a pod", "daemonset", name, "reason", daemonset.ReasonDelete, "error", err)
			d.WakeUpBy(now.Add(core.Tick))
		}
	}
	d.SetOwnStatus(daemonset.Status{Node: m.Node.Name})
	d.Memory.Rollout = daemonset.Memory{Away: d.Memory.Rollout.Away}
	_ = m.Fleet.SetStatus(name.String(), nil)
}

func (m *Manager) saveMemory(name types.NamespacedName, d *specs.Entry, memory state.Memory) error {
	if reflect.DeepEqual(memory, d.Memory) && !d.MemoryUnsaved {
		return nil
	}
	kept := &memory
	if reflect.DeepEqual(memory, state.Memory{}) {
		kept = nil
	}
	if err := m.State.SaveMemory(name.String(), kept); err != nil {
		return fmt.Errorf("cannot save the rollout state: %w", err)
	}
	d.Memory, d.MemoryUnsaved = memory, false
	return nil
}

// setAcknowledged keeps the decision's memory for clause 7 of docs/design/rollouts.md.
func (m *Manager) setAcknowledged(d *specs.Entry, decision daemonset.Decision, now time.Time) {
	d.Acknowledged = decision.Said
	if decision.Said.Entry == m.hosts.Roster[m.Node.Name].Number { // otherwise the rule was not applied
		d.OtherBumps = m.otherBumps
	}
	if decision.Status.View != d.OwnStatus.View {
		d.ScheduleConfirmation(now)
	}
}

// saveAcknowledged saves which views this host has acknowledged, after it has done so, and the host ports of the DaemonSet. Without them,
// a restarted agent would not recognize the last view of a host that has died since (clause 7 of docs/design/rollouts.md), and might
// give the ports to another DaemonSet.
func (m *Manager) saveAcknowledged(name types.NamespacedName, d *specs.Entry, placed bool) {
	memory := d.Memory
	memory.Said, memory.Ports = d.Acknowledged, m.localPods.PortsOf(name, placed)
	memory.HeldPorts = pods.RememberPorts(memory.HeldPorts, memory.Ports)
	if err := m.saveMemory(name, d, memory); err != nil {
		m.Log.Error("cannot save the state of the rollout", "daemonset", name, "error", err)
	}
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
	if action.Reason != daemonset.ReasonPrepare {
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

// statusOnly returns a decision without actions. Other hosts still get the status of the pods, and the planner's memory stays as it was.
func statusOnly(d daemonset.Decision, m state.Memory) daemonset.Decision {
	return daemonset.Decision{Placement: d.Placement, Status: d.Status, Failures: m.Failures, Evictions: m.Evictions, Memory: m.Rollout, Said: d.Said, Next: d.Next}
}

// isBehind reports whether a plan would use an outdated DaemonSet, or outdated labels and taints.
func (m *Manager) isBehind(name types.NamespacedName) bool {
	return len(m.Behind) > 0 && (m.Behind[objects.WorkloadKey(name)] || m.Behind[objects.Key(manifest.Ref{Kind: manifest.KindNode, Name: m.Node.Name})])
}
