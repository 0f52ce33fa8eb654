package rollout

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/level12"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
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
			continue // package jobs plans it
		}
		m.progress.RefreshClasses(d)
		if d.IsDue(now) {
			began := m.Now()
			m.PlanSafely(name, d, now, func() { m.planDaemonSet(ctx, name, d, now) })
			m.ObservePlan(m.Now().Sub(began))
		}
		wakeUp := d.WakeUp()
		if !wakeUp.IsZero() {
			sleep = min(sleep, max(wakeUp.Sub(now), 0))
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
	if !m.mayPlan(name, d) {
		return
	}

	// Some input may be about to arrive. A wait can begin or end in its call, so all calls are made before the first wait delays the plan.
	mergeWait := m.conflicts.WaitForMergeUntil(d)
	nodeWait := m.localPods.AwaitNode(name, d, now)
	contentsWait := m.secrets.AwaitContents(d, now)
	for _, until := range []time.Time{mergeWait, nodeWait, contentsWait} {
		if now.Before(until) {
			d.WakeUpBy(until)
			return
		}
	}

	// The planner would create a second pod next to a running pod whose record is lost.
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
	observed := m.observeHost(name, d, tentative, now)

	// A large fleet has thousands of statuses, so the planner gets them only if it can use them.
	withPeers := needsPeers(d, &view, observed, now)
	d.FollowConfirmation(now)
	if withPeers {
		view.Others, view.Peers = m.progress.PeersOf(d)
	}

	level12.AdjustView(m.Store, &view, observed, m.Node.Current)
	decision := daemonset.Plan(view, daemonset.Self{Node: m.Node.Current}, observed, now)
	level12.SetBit(&decision, &view, observed)
	m.Comparison.NameAnomaly(name, d, &decision.Status)
	m.Comparison.ReportWarning(name, d, &decision.Status)

	// The pace excludes the disk writes of executeDecision. A host that no status lets act can collect statuses for longer.
	d.PlanPace = m.PaceSince(began)
	if !m.mayActOnNextStatus(d, decision.Status) {
		d.PlanPace = d.PlanPace.AtLeast(core.BatchPause(len(m.hosts.Roster)))
	}

	if m.hosts.Status.GoingDown || tentative {
		decision = statusOnly(decision, d.Memory)
	}
	m.executeDecision(ctx, name, d, decision, now)
}

// mayPlan reports whether this host knows enough to decide about the pods of a DaemonSet.
func (m *Manager) mayPlan(name types.NamespacedName, d *specs.Entry) bool {
	// This agent cannot read the fleet's objects.
	if m.OutdatedReason != "" {
		return false
	}
	// An unknown DaemonSet is not a deleted DaemonSet, so its pods keep running.
	if !d.Known {
		return false
	}
	// Other hosts follow other rules. This host only starts again what it has run before a reboot.
	if m.Hold != nil {
		return m.isUnchangedSinceStart(name, d) && !m.localPods.Pods.ByOwner.HasActive(name)
	}
	// The shutdown stops the pods itself, and no pod may be stopped because of outdated objects.
	if m.hosts.Status.GoingDown || m.isBehind(name) {
		return !m.localPods.Pods.ByOwner.HasActive(name)
	}
	return true
}

func (m *Manager) isUnchangedSinceStart(name types.NamespacedName, d *specs.Entry) bool {
	if d.Object == nil {
		return false
	}
	common, _ := m.progress.CommonOf(name, d)
	return common.Version() == d.LoadedVersion
}

// isBehind reports whether a plan would use an outdated DaemonSet, or outdated labels and taints.
func (m *Manager) isBehind(name types.NamespacedName) bool {
	if len(m.Behind) == 0 {
		return false // the usual case, which needs no keys
	}
	ownNode := manifest.Ref{Kind: manifest.KindNode, Name: m.Node.Name}
	return m.Behind[objects.WorkloadKey(name)] || m.Behind[objects.Key(ownNode)]
}

// mayActOnNextStatus reports whether the status of another host can let this host begin its turn, or begin the next wave.
func (m *Manager) mayActOnNextStatus(d *specs.Entry, own daemonset.Status) bool {
	if own.WaitsForTurn() {
		return true
	}
	return len(d.Waves) > 0 && m.Fleet.SelfIsDoor()
}

// markPodConfigs records which contents of ConfigMaps and Secrets the pods of a DaemonSet count as having.
func (m *Manager) markPodConfigs(name types.NamespacedName, d *specs.Entry, now time.Time) {
	m.localPods.Pods.BackfillConfig(name, m.specs.InitialConfigOf)

	// Switching protection on restarts no pod: until the next change, the pods count as having the current contents.
	adopted := protect.CopyOf(d.Object.Annotations).Adopted
	if adopted > 0 && adopted == d.Common.Changes {
		m.localPods.Pods.AdoptConfig(name, m.specs.InitialConfigOf)
	}
	if d.RestartConfig() != "" {
		m.localPods.Pods.MarkMixedConfig(name, m.specs.HasCurrentConfig, now)
	}
}

// statusOnly returns a decision without actions. Other hosts still get the status of the pods, and the planner's memory stays as it was.
func statusOnly(d daemonset.Decision, m state.Memory) daemonset.Decision {
	return daemonset.Decision{
		Placement: d.Placement, Status: d.Status, Said: d.Said, Next: d.Next,
		Failures: m.Failures, Evictions: m.Evictions, Memory: m.Rollout,
	}
}
