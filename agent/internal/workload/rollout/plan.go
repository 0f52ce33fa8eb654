package rollout

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/progress"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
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

// isBehind reports whether a plan would use an outdated DaemonSet, or outdated labels and taints.
func (m *Manager) isBehind(name types.NamespacedName) bool {
	return len(m.Behind) > 0 && (m.Behind[objects.WorkloadKey(name)] || m.Behind[objects.Key(manifest.Ref{Kind: manifest.KindNode, Name: m.Node.Name})])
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

// statusOnly returns a decision without actions. Other hosts still get the status of the pods, and the planner's memory stays as it was.
func statusOnly(d daemonset.Decision, m state.Memory) daemonset.Decision {
	return daemonset.Decision{Placement: d.Placement, Status: d.Status, Failures: m.Failures, Evictions: m.Evictions, Memory: m.Rollout, Said: d.Said, Next: d.Next}
}
