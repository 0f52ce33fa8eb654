package daemonset

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// Plan decides what this host does for one DaemonSet. It is pure: equal arguments give an equal decision, whatever the order of the pods,
// and it does not change its arguments. The caller saves the persistent parts of the Decision, executes the actions, and calls Plan again
// after a change or at WakeUp.
func Plan(v View, self Self, o Observed, now time.Time) Decision {
	p := planner{others: v.Others, peers: v.Peers, warm: o.Warm, deleted: map[string]bool{}}
	p.comparison, p.comparisonEnd, p.pressure = o.Comparison, o.ComparisonEnd, o.Pressure
	v.Others, v.Peers = nil, nil
	p.situation = situation{view: v, self: self, now: now, pods: oldestFirst(o.Pods)}
	p.attempt = attempt{situation: &p.situation, m: &p.Memory, peers: p.summarizePeers}
	p.decide(o)
	p.Placement, p.WakeUp = p.placement, p.wakeUp
	return p.Decision
}

func (p *planner) decide(o Observed) {
	v := &p.view
	if v.DaemonSet == nil {
		p.placement = notPlaced(cause{code: CodeDeleted})
		p.deleteAll(reasons.SuccessfulDelete)
		p.discardWarm(false)
		p.discardImages(false)
		p.Status = p.buildStatus()
		return
	}
	p.Failures = o.Failures.validAt(v.Generation, p.now)
	p.Memory, p.Said = o.Memory, o.Said
	p.startup, p.lostDisk = o.Found, o.LostDisk
	p.evaluatePlacement(p.retainPlacement(), o.Evictions)
	if v.Revision != "" {
		p.applyRule()
	}
	needsPod := p.placement.ShouldRun && len(p.pods) == 0
	switch {
	case !p.placement.ShouldContinue:
		p.deleteAll(p.deleteReason)
	case v.Revision == "":
		p.blocked = cause{code: CodeNoRevision} // no pod can be created, and no running one is known to be old
	case p.attempt.phase() == phaseRestoring:
		p.restorePrevious()
	case p.firstPod.code != CodeNone:
		p.blocked = p.firstPod
	case needsPod && p.awaitsFleetRevision():
		p.wakeAfter(time.Second) // the status of a host that is done causes no plan
	case needsPod:
		p.createPod(p.createMessage(o.Pods))
	default:
		p.managePods()
	}
	p.prepareNextPod()
	p.Status = p.buildStatus()
	p.awaitStatusChange()
	p.advanceStage()
	p.AckUnused = p.ruling.Pending && p.isAckUnused()
	p.Awaited = p.rule.awaitedPeers(p.ruling.Pending, p.isIdle())
}

// planner is the state of one call of Plan.
type planner struct {
	Decision
	situation
	attempt attempt
	others  map[string]PeerStatus
	peers   map[string]Peer // may be nil, see View
	summary *peerSummary    // see summarizePeers
	warm    []Warm

	startup       StartupState
	lostDisk      bool
	comparison    anomaly.State
	comparisonEnd time.Time
	pressure      anomaly.Pressure
	rule          Turn
	ruling        Ruling
	own           SelfState
	turnIsNear    bool            // this host is among the next to update
	heldByWave    bool            // see isHeldByWave
	deleted       map[string]bool // uids that Actions delete
	blocked       cause           // why an older revision's pod is not replaced
	firstPod      cause           // see withholdFirstPod
	deleteReason  string          // of the events for pods that must not continue
}

func (v *View) isCurrent(pod Pod) bool {
	hasContents := v.Config == "" || pod.Config == v.Config
	return pod.Revision == v.Revision && hasContents
}

// isNew reports whether a pod was created from the current revision.
func (v *View) isNew(pod Pod) bool { return !pod.Kept && v.isCurrent(pod) }

// isKept reports whether a pod is of the current revision because it was relabeled.
func (v *View) isKept(pod Pod) bool { return pod.Kept && v.isCurrent(pod) }

// oldestFirst sorts pods as Kubernetes' podByCreationTimestamp does. It omits pods that have ended, because they block no other pod.
func oldestFirst(pods []Pod) []Pod {
	pods = slices.DeleteFunc(slices.Clone(pods), func(pod Pod) bool { return pod.Ended })
	slices.SortFunc(pods, byAge)
	return pods
}

func byAge(a, b Pod) int {
	return cmp.Or(a.Created.Compare(b.Created), cmp.Compare(a.Name, b.Name), cmp.Compare(a.UID, b.UID))
}

// evaluatePlacement sets Placement, Evictions and deleteReason.
func (p *planner) evaluatePlacement(ds *appsv1.DaemonSet, before map[string]Eviction) {
	node, spec := p.self.Node, &ds.Spec.Template.Spec
	p.placement = Place(ds, node)
	if p.retained != "" && len(p.livePods()) > 0 {
		p.placement = Placement{ShouldRun: true, ShouldContinue: true} // even on a cordoned host: no wave begins for a host that is not placed
	}
	tolerations := Tolerations(spec)
	timed := runEvictionTimers(p.placement.ShouldContinue, node.Spec.Taints, tolerations, before, p.now)
	p.Evictions = timed.timers
	if p.placement.ShouldContinue && timed.reason.code != CodeNone {
		p.placement = notPlaced(timed.reason)
		p.deleteReason = reasons.TaintManagerEviction
		return
	}
	p.wakeAt(timed.next)
	p.deleteReason = reasons.SuccessfulDelete
	if _, ok := untoleratedTaint(node, tolerations, corev1.TaintEffectNoExecute); ok {
		p.deleteReason = reasons.TaintManagerEviction
	}
}

// managePods plans for a host where pods may run. It deletes surplus pods first; an update begins only when there are none.
func (p *planner) managePods() {
	live := p.livePods()
	p.deleteFinished()
	surging := usesSurge(p.view.DaemonSet)
	if surging {
		p.prunePair(live)
	} else {
		p.pruneTo(live, 1)
	}
	if len(p.Actions) > 0 || !p.placement.ShouldRun {
		return // a pod that may stay but would not be created here is not updated
	}
	switch {
	case len(live) == 0:
		if surging && !p.isBackingOff() && p.canSurge() {
			p.createPod("the only other pod on this host is terminating")
		}
	case len(live) == 1 && !p.isCurrent(live[0]):
		p.replacePod(live[0], surging)
	}
}

// deleteFinished deletes finished pods, one per back-off.
func (p *planner) deleteFinished() {
	for _, pod := range p.pods {
		if pod.Terminating || !pod.isFinished() {
			continue
		}
		if !p.hasPassed(p.Failures.backoffEnd()) {
			p.wakeAt(p.Failures.backoffEnd())
			continue
		}
		p.Failures = p.Failures.withFailure(p.view.Generation, p.now)
		reason, state, then := reasons.FailedDaemonPod, "failed", "kill"
		if pod.Phase == corev1.PodSucceeded {
			reason, state, then = reasons.SucceededDaemonPod, "succeeded", "delete"
		}
		p.deletePod(pod, reason, fmt.Sprintf("Found %s daemon pod %s/%s on node %s, will try to %s it",
			state, p.view.DaemonSet.Namespace, pod.Name, p.self.Node.Name, then))
	}
}

// isBackingOff reports whether a finished pod stays until its back-off has passed.
func (p *planner) isBackingOff() bool {
	return slices.ContainsFunc(p.pods, func(pod Pod) bool { return pod.isFinished() && !p.isTerminating(pod) })
}

// pruneTo deletes all pods but the n oldest.
func (p *planner) pruneTo(live []Pod, n int) {
	for _, pod := range live[min(n, len(live)):] {
		p.deletePod(pod, reasons.SuccessfulDelete, fmt.Sprintf("pod %s is a duplicate on this host", pod.Name))
	}
}

// prunePair deletes surplus pods of a DaemonSet that surges. The oldest pod of the current revision and the oldest of the others may
// run side by side until the new one is available or the old one is no longer ready.
func (p *planner) prunePair(live []Pod) {
	isOld := func(pod Pod) bool { return !p.isCurrent(pod) }
	newPods := slices.DeleteFunc(slices.Clone(live), isOld)
	oldPods := slices.DeleteFunc(slices.Clone(live), p.isCurrent)
	p.pruneTo(newPods, 1)
	p.pruneTo(oldPods, 1)
	if len(newPods) == 0 || len(oldPods) == 0 {
		return
	}
	newPod, oldPod := newPods[0], oldPods[0]
	switch {
	case !oldPod.Ready:
		p.deletePod(oldPod, reasons.RollingUpdate, fmt.Sprintf("pod %s of revision %s is not ready, so pod %s of revision %s replaces it",
			oldPod.Name, p.title(oldPod.Revision), newPod.Name, p.title(newPod.Revision)))
	case !p.attempt.isAvailable(newPod):
		p.attempt.awaitAvailable(newPod)
		p.blocked = surgeCause(newPod)
	case p.isPaused():
		p.blocked = cause{code: CodePaused}
	default:
		p.deletePod(oldPod, reasons.RollingUpdate, fmt.Sprintf("pod %s of revision %s is available and replaces pod %s of revision %s",
			newPod.Name, p.title(newPod.Revision), oldPod.Name, p.title(oldPod.Revision)))
		p.wakeAfter(time.Millisecond) // the old pod is terminating by then, which ends the host's turn
	}
}

// surgeCause returns why an old pod is kept: the surge pod is not available yet, or fails to start.
func surgeCause(newPod Pod) cause {
	if newPod.Ready || !notReadyCause(newPod.Reason).code.isError() {
		return cause{code: CodeSurging, detail: newPod.Revision, localDetail: newPod.Name}
	}
	name, message, _ := strings.Cut(newPod.Reason, ": ")
	return cause{code: CodeSurgeFails, detail: name, localDetail: newPod.Name + withPrefix(": ", message)}
}

// replacePod replaces old, the host's only live pod, if that is allowed. The other hosts matter only if old is available.
func (p *planner) replacePod(old Pod, surging bool) {
	switch {
	case isOnDelete(p.view.DaemonSet):
		p.blocked = cause{code: CodeOnDelete}
		return
	case surging && !p.canSurge():
		p.blocked = cause{code: CodeOthersHere}
		return
	case old.Undecided:
		p.blocked = cause{code: CodePreparing}
		return
	}
	p.attempt.awaitAvailable(old)
	available := p.attempt.isAvailable(old)
	if available {
		// While the window is closed, the status still reports a pod that cannot be prepared.
		if p.awaitsWindow() && !p.heldByWave {
			p.awaitPreparation()
		}
		p.blocked = p.blockingCause()
		if p.blocked.code != CodeNone {
			return
		}
	} else if until, ok := p.keptForRecovery(old); ok {
		p.wakeAt(until)
		return
	}
	why := p.replaceMessage(old, available)
	isEarly := p.awaitsWave() && old.Revision == p.revisionToCreate()
	p.attempt.onReplace(old, available, isEarly)
	// Of two pods of older revisions, prunePair would delete the new one.
	if surging && p.revisionToCreate() == p.view.Revision {
		p.createPod(why)
	} else {
		p.deletePod(old, reasons.RollingUpdate, why)
		p.wakeAt(p.now.Add(slowStop)) // for followSlowStop: a pod that ignores its signal causes no further plan
	}
}

// replaceMessage returns why a pod is replaced.
func (p *planner) replaceMessage(old Pod, available bool) string {
	pod := fmt.Sprintf("pod %s of revision %s", old.Name, p.title(old.Revision))
	next := "revision " + p.title(p.view.Revision)
	if old.Revision == p.view.Revision {
		next += " with its new ConfigMaps and Secrets"
	}
	if available {
		return next + " replaces " + pod
	}
	earlier := p.revisionToCreate()
	if earlier != p.view.Revision {
		return fmt.Sprintf("%s is not available, so revision %s replaces it until this host's wave begins", pod, p.title(earlier))
	}
	return fmt.Sprintf("%s is not available, so %s replaces it immediately", pod, next)
}

// canSurge reports whether a surge may start one more pod. There is never a third pod on the host, nor a second one of the current
// revision, counting those that are still terminating.
func (p *planner) canSurge() bool {
	return len(p.pods) < 2 && !p.hasCurrentPod()
}

// createMessage returns why a pod is created where none runs. ended may hold several pods after consecutive updates.
func (p *planner) createMessage(ended []Pod) string {
	if len(ended) > 0 {
		last := slices.MaxFunc(ended, byAge)
		return fmt.Sprintf("replaces pod %s of revision %s, which has exited", last.Name, p.title(last.Revision))
	}
	if p.Memory.Updating {
		return "replaces the pod that the update stopped"
	}
	return "this host had no pod"
}

// title returns the number and the hash of a revision, for messages.
func (p *planner) title(hash string) string { return revisionmeta.Title(p.view.History, hash) }

func (p *planner) createPod(message string) {
	revision := p.revisionToCreate()
	if revision == p.view.Revision {
		isFirstPod := p.isNewlyPlaced() && !p.view.Common.Stage.IsLast()
		p.attempt.onCreate(p.hasPendingUpdate() || isFirstPod, isFirstPod)
	}
	if p.isGated() && p.hasPendingUpdate() && p.view.Config != "" {
		message += p.describeUnversioned(revision)
	}
	p.Actions = append(p.Actions, Action{Kind: Create, Revision: revision, Reason: reasons.SuccessfulCreate, Message: message})
}

func (p *planner) deletePod(pod Pod, reason, message string) {
	p.deleted[pod.UID] = true
	p.Actions = append(p.Actions, Action{Kind: Delete, UID: pod.UID, Reason: reason, Message: message})
}

func (p *planner) deleteAll(reason string) {
	for _, pod := range p.pods {
		if !pod.Terminating {
			p.deletePod(pod, reason, fmt.Sprintf("pod %s must not run on this host: %s", pod.Name, p.placement.Reason))
		}
	}
}

// isTerminating reports whether the pod is terminating, or is deleted by this decision.
func (p *planner) isTerminating(pod Pod) bool { return pod.Terminating || p.deleted[pod.UID] }

// restorePrevious deletes the pods of the current revision, and then creates a pod of the previous revision if that places this host.
func (p *planner) restorePrevious() {
	for _, pod := range p.pods {
		if p.isCurrent(pod) && !pod.Terminating {
			p.deletePod(pod, reasons.RollingUpdate, fmt.Sprintf("this host has reached no host outside its wave for %s since it got pod %s",
				p.attempt.maxSilence(), pod.Name))
		}
	}
	switch {
	case len(p.Actions) > 0: // the previous pod follows when these pods have exited
	case len(p.pods) > 0:
		p.deleteFinished()
	case p.Memory.Last != "":
		p.createPod("restores the previous pod, because this host has lost contact with the other hosts")
	}
}
