package agent

import (
	"context"
	"fmt"
	"reflect"
	"runtime/debug"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/events"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/internal/state"
	"github.com/picketd/picket/agent/manifest"
)

// runRound plans every DaemonSet that has changed or whose wake-up time has come, and carries the decisions out. It returns how long the
// loop may sleep.
func (l *loop) runRound(ctx context.Context) time.Duration {
	l.beginRound()
	now := l.now()
	sleep := tick
	l.ensureAdopted(ctx)
	l.publishChanges()
	l.reportPods()
	l.refreshTerminating()
	l.saveOwner()
	l.events.Expire()
	l.pods.SaveAgain(now)
	l.syncSecrets()
	l.watchIdentity(now)
	for _, t := range []task{ // a task that one of these schedules runs in the next round
		l.reportTask(), l.resignOwnTask(), l.orphansTask(), l.membersTask(),
		l.archiveTask(), l.levelTask(), l.pruneTask(), l.dropTask(),
	} {
		if !t.due.IsZero() && !now.Before(t.due) {
			t.run()
		}
	}
	if due := l.membersTask().due; !due.IsZero() {
		sleep = min(sleep, max(due.Sub(now), 0))
	}
	l.assignFreedPorts() // a plan has to know that a port is taken which a prepared pod needs
	sleep = min(sleep, l.mergeDue(now), l.planDue(ctx, now), l.aggregateStale(now))
	if l.assignFreedPorts() || l.hasUnpublished() {
		return 0
	}
	return sleep
}

// task is work that an owner has scheduled for a later round.
type task struct {
	due time.Time // zero is never
	run func()
}

// maxRound is how long the loop plans before it handles what has happened meanwhile.
const maxRound = 10 * time.Millisecond

// planDue plans the DaemonSets that are due, until maxRound has passed. It returns when the next one is.
func (l *loop) planDue(ctx context.Context, now time.Time) (sleep time.Duration) {
	sleep = tick
	for name, d := range l.entries {
		if l.now().Sub(now) > maxRound {
			return 0 // events and requests come first
		}
		l.refreshClasses(d)
		if d.dirty || (!d.wakeUp.IsZero() && !now.Before(d.wakeUp)) {
			began := l.now()
			l.planSafely(ctx, name, d, now)
			l.observePlan(l.now().Sub(began))
		}
		if !d.wakeUp.IsZero() {
			sleep = min(sleep, max(d.wakeUp.Sub(now), 0))
		}
	}
	return sleep
}

// aggregateStale computes the status of the DaemonSets whose status is stale, for half of a round at most, and takes a part of the time: see
// pace. It returns when it is to go on.
func (l *loop) aggregateStale(now time.Time) (sleep time.Duration) {
	if soon := l.aggregatePace.nextRun(now); now.Before(soon) {
		for _, d := range l.entries {
			if d.statusStale {
				return soon.Sub(now)
			}
		}
		return tick
	}
	began := l.now()
	for _, d := range l.entries {
		if !d.statusStale || d.classesStale {
			continue
		}
		if l.now().Sub(began) > maxRound/2 {
			return l.aggregatePace.nextRun(now).Sub(now)
		}
		l.aggregateStatus(d)
		l.aggregatePace = l.paceSince(began)
	}
	return tick
}

func (l *loop) planAll() {
	for _, d := range l.entries {
		d.dirty = true
	}
}

// planSafely plans a DaemonSet and recovers from a panic, so that one bad DaemonSet cannot crash-loop the agent.
func (l *loop) planSafely(ctx context.Context, name types.NamespacedName, d *entry, now time.Time) {
	defer func() {
		if r := recover(); r != nil {
			l.reportFailure("Panic", fmt.Errorf("picketd has a bug; nothing is decided for DaemonSet %s: %v", name, r))
			l.log.Error("panic", "stack", string(debug.Stack()))
			d.wakeUpBy(now.Add(time.Minute))
		}
	}()
	l.planDaemonSet(ctx, name, d, now)
}

// planDaemonSet asks the planner (daemonset.Plan) what to do for one DaemonSet, and carries out its decision.
func (l *loop) planDaemonSet(ctx context.Context, name types.NamespacedName, d *entry, now time.Time) {
	d.dirty, d.wakeUp = false, time.Time{}
	if !l.adopted {
		return // the running containers are not known yet
	}
	if l.removedReason != "" {
		l.stopAll(name, d, now)
		return
	}
	if l.outdatedReason != "" {
		return // this agent cannot read the fleet's objects: decide nothing
	}
	if !d.known || l.status.GoingDown && l.pods.Live(name) {
		return // nothing is known of the DaemonSet, or its pods are about to be stopped
	}
	for _, until := range []time.Time{l.waitForMergeUntil(d), l.awaitContents(d, now), l.reviewStage(name, d, now)} {
		if now.Before(until) {
			d.wakeUpBy(until)
			return
		}
	}
	if d.object != nil {
		if err := l.claimStrays(name, d, now); err != nil {
			l.log.Error("nothing is decided", "daemonset", name, "error", err)
			l.events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.object), corev1.EventTypeWarning, "FailedCreate", err.Error())
			d.wakeUpBy(now.Add(tick))
			return
		}
	}
	began := l.now()
	view := l.plannerView(name, d)
	if d.object != nil {
		l.pods.Mark(name, d.config)
	}
	observed := l.pods.Observed(name)
	observed.Failures, observed.Evictions, observed.Memory, observed.Said = d.memory.Failures, d.memory.Evictions, d.memory.Rollout, d.acknowledged
	l.retryDisk(name, d, now)
	d.failed.markWarm(observed.Warm)
	d.probe.markWarm(observed.Warm)
	observed.Found = daemonset.Found{Version: d.loadedVersion, Entry: l.initialEntry}
	if d.object != nil && (d.classes.count[daemonset.ClassPending] > 0 || view.NeedsOthers(observed)) {
		view.Others, view.Peers = l.peersOf(d)
	}
	decision := daemonset.Plan(view, daemonset.Self{Node: l.node.Current}, observed, now)
	d.planPace = l.paceSince(began) // without the disk, which executeDecision waits for
	if l.status.GoingDown {
		decision = statusOnly(decision, d.memory)
	}
	l.executeDecision(ctx, name, d, decision, now)
}

// executeDecision carries out a decision in this order: save what the planner must remember, act, tell the other hosts.
func (l *loop) executeDecision(ctx context.Context, name types.NamespacedName, d *entry, decision daemonset.Decision, now time.Time) {
	if !decision.WakeUp.IsZero() {
		d.wakeUpBy(decision.WakeUp)
	}
	m := state.Memory{Failures: decision.Failures, Evictions: decision.Evictions, Rollout: decision.Memory, Said: d.memory.Said, Ports: d.memory.Ports}
	begins := d.memory.BeginsTurn(m)
	if err := l.saveMemory(name, d, m); err != nil {
		d.wakeUpBy(now.Add(tick))
		if begins {
			l.reportFailure("NotRemembered", fmt.Errorf("nothing is done for DaemonSet %s: %w", name, err))
			d.startFailed(err, now)
			return
		}
		d.memory, d.memoryUnsaved = m, true
	}
	d.acknowledged = decision.Said
	for _, action := range decision.Actions {
		if err := l.executeAction(ctx, name, d, action, begins, now); err != nil && begins { // otherwise the next plan comes sooner
			d.startFailed(err, now)
		}
	}
	if d.object == nil {
		d.ownStatus = decision.Status
		l.forgetWhenGone(name, d)
		return
	}
	l.recordRollout(d, d.ownStatus, decision.Status)
	waiting := l.directRecipients(d, decision)
	d.ownStatus, d.stage.untried, d.statusStale = decision.Status, decision.Untried, true
	l.startProbe(ctx, name, d)
	if err := l.fleet.setStatus(name.String(), d.statusToSend(decision.Status, now).Encode(), waiting...); err != nil {
		d.wakeUpBy(now.Add(tick))
	}
	l.saveAcknowledged(name, d, decision.Placement.ShouldRun)
	l.pingBlockers(ctx, d, decision.Blockers)
	if decision.Raise {
		l.bumpRosterEntry(d, now)
	}
	l.excludeHosts(name, d, decision.Exclude)
	l.liftExclusions(name, d, decision.Returned, now)
	l.advanceStage(name, d, decision.Stage, now)
	l.resolveImages(ctx, name, d, now)
	if decision.Rollback {
		l.rollBack(name, d)
	}
}

// maxDirect is the size of a fleet up to which hosts acknowledge a new view directly. All of them do so at the same time, and each needs a
// connection to each of the few that wait. In a larger fleet the neighbours are faster.
const maxDirect = 100

// directRecipients returns the hosts that get this host's status directly: the hosts whose turn comes next and, when this host acknowledges a
// new view, the host where the DaemonSet was written. People follow the update there.
func (l *loop) directRecipients(d *entry, decision daemonset.Decision) []string {
	switch s := decision.Status; {
	case s.View == d.ownStatus.View && s.Stuck == d.ownStatus.Stuck && (s.Updating || s.WaitsForTurn() && d.ownStatus.Available):
		return nil // they go on waiting for it
	case s.View == d.ownStatus.View || len(decision.Next) == 0 && (len(d.waves) == 0 || !d.isPending()):
		return decision.Next
	case len(l.roster) > maxDirect:
		return nil
	}
	return append(decision.Next, l.originOf(d))
}

// originOf returns the host where the DaemonSet's version was written.
func (l *loop) originOf(d *entry) string {
	o, _ := l.store.Get(objects.Key(manifest.RefOf(d.object)))
	return o.Origin
}

// forgetWhenGone drops a deleted DaemonSet once its last pod has gone, here and elsewhere.
func (l *loop) forgetWhenGone(name types.NamespacedName, d *entry) {
	if l.pods.Any(name) {
		_ = l.fleet.setStatus(name.String(), d.ownStatus.Encode())
		return
	}
	_ = l.fleet.setStatus(name.String(), nil)
	if !l.reportedElsewhere(d) {
		delete(l.entries, name)
		delete(l.excluded, name)
		l.otherPods.Forget(name)
		if err := l.saveMemory(name, d, state.Memory{}); err != nil {
			l.log.Warn("a deleted DaemonSet is not forgotten", "daemonset", name, "error", err)
		}
	}
}

// stopAll ends the pods of a DaemonSet on a host that is not in the fleet any more.
func (l *loop) stopAll(name types.NamespacedName, d *entry, now time.Time) {
	l.pods.DiscardAll(name, l.removedReason)
	for _, h := range l.pods.Of(name) {
		if err := l.pods.Stop(h.Pod.UID, nil, l.removedReason, now); err != nil {
			l.log.Error("cannot carry out", "daemonset", name, "reason", daemonset.ReasonDelete, "error", err)
			d.wakeUpBy(now.Add(tick))
		}
	}
	d.ownStatus, d.statusStale = daemonset.Status{Node: l.node.Name}, true
	d.memory.Rollout = daemonset.Memory{Away: d.memory.Rollout.Away}
	_ = l.fleet.setStatus(name.String(), nil)
}

// saveMemory saves the planner's memory if it has changed.
func (l *loop) saveMemory(name types.NamespacedName, d *entry, m state.Memory) error {
	if reflect.DeepEqual(m, d.memory) && !d.memoryUnsaved {
		return nil
	}
	kept := &m
	if reflect.DeepEqual(m, state.Memory{}) {
		kept = nil
	}
	if err := l.state.Remember(name.String(), kept); err != nil {
		return fmt.Errorf("cannot keep the planner's memory: %w", err)
	}
	d.memory, d.memoryUnsaved = m, false
	return nil
}

// saveAcknowledged saves which views this host has acknowledged, after it has done so, and the host ports of the DaemonSet. Without them,
// a restarted agent would not recognize the last view of a host that has died since (clause 7 of docs/design/rollouts.md), and might
// give the ports to another DaemonSet.
func (l *loop) saveAcknowledged(name types.NamespacedName, d *entry, placed bool) {
	m := d.memory
	m.Said, m.Ports = d.acknowledged, l.portsOf(name, placed)
	if err := l.saveMemory(name, d, m); err != nil {
		l.log.Error("cannot save the state of the rollout", "daemonset", name, "error", err)
	}
}

// executeAction carries out one action. It records the reason in the log and as an event of the DaemonSet, or of the Node if the DaemonSet was
// deleted. begins: the action begins the host's turn in an update.
func (l *loop) executeAction(ctx context.Context, name types.NamespacedName, d *entry, action daemonset.Action, begins bool, now time.Time) error {
	about := l.node.Reference()
	if d.object != nil {
		about = events.ReferenceTo("apps/v1", "DaemonSet", d.object)
	}
	message, failed := action.Message, "FailedCreate" // Kubernetes' own reasons
	var err error
	switch action.Kind {
	case daemonset.Create:
		var pod string
		pod, err = l.createPod(d, action, now)
		message = "Created pod: " + pod + " (" + message + ")"
	case daemonset.Prepare:
		err = l.preparePod(name, d, action.Revision, false, now)
	case daemonset.Prefetch:
		err = l.preparePod(name, d, action.Revision, true, now)
	case daemonset.Discard:
		l.pods.Discard(types.UID(action.UID), action.Message)
	case daemonset.Delete:
		failed = "FailedDelete"
		if begins {
			err = l.pods.StopForUpdate(types.UID(action.UID), action.Message, now)
		} else {
			err = l.pods.Stop(types.UID(action.UID), nil, action.Message, now)
		}
	}
	if err != nil {
		l.log.Error("cannot carry out", "daemonset", name, "reason", action.Reason, "error", err)
		l.events.Record(about, corev1.EventTypeWarning, failed, err.Error())
		d.wakeUpBy(now.Add(tick))
		return err
	}
	l.log.Info(message, "reason", action.Reason, "daemonset", name)
	if action.Reason != daemonset.ReasonPrepare {
		l.events.Record(about, action.EventType(), action.Reason, message)
	}
	return nil
}

func (d *entry) wakeUpBy(t time.Time) {
	if d.wakeUp.IsZero() || t.Before(d.wakeUp) {
		d.wakeUp = t
	}
}

// currentRevision returns the hash of the newest revision, which NextHistory keeps last.
func currentRevision(list []*appsv1.ControllerRevision) string {
	if len(list) == 0 {
		return ""
	}
	return list[len(list)-1].Labels[appsv1.ControllerRevisionHashLabelKey]
}
