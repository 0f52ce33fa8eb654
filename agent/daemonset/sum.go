package daemonset

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/internal/text/shortlist"
)

// These are the conditions of a DaemonSet. Kubernetes defines none for it; the first two have the same meaning as a Deployment's.
const (
	// ConditionAvailable is True when every placed host has an available pod.
	ConditionAvailable appsv1.DaemonSetConditionType = reasons.Available
	// ConditionProgressing is True while an update makes progress and when it is complete, Unknown while it is paused.
	ConditionProgressing appsv1.DaemonSetConditionType = reasons.Progressing
	// ConditionBlocked is True when an update needs a user. Its reason is a Blocked constant; its message lists the hosts and the remedy.
	ConditionBlocked appsv1.DaemonSetConditionType = reasons.RolloutBlocked
)

// These are the reasons of ConditionBlocked, the most serious first.
const (
	BlockedByStuckHost   = reasons.HostStuck
	BlockedByLostHost    = reasons.HostLost
	BlockedByFailingHost = reasons.HostUnavailable
	BlockedByLateHost    = reasons.HostBehind
	BlockedByAsideHosts  = reasons.CannotMakePod
	BlockedByWave        = reasons.WaveHeld  // a user decides whether the next wave begins
	BlockedByStuckWave   = reasons.WaveStuck // see the constant WaveStuck
	BlockedByPause       = reasons.Paused
)

// BlockedReasons and WaveReasons together list all of these reasons; the latter are for updates in waves.
var (
	BlockedReasons = [...]string{BlockedByStuckHost, BlockedByLostHost, BlockedByFailingHost, BlockedByLateHost, BlockedByAsideHosts, BlockedByPause}
	WaveReasons    = [...]string{BlockedByWave, BlockedByStuckWave}
)

// maxNamed limits how many hosts a condition's message lists, maxReason the text about each of them, in bytes.
const (
	maxNamed  = 5
	maxReason = 200
)

// Sum combines the statuses of the fleet's hosts into the DaemonSet's status. It needs one for each member, see Status.Silent and
// Status.Unheard. ds.Status is the previous result; only its conditions' transition times and its collision count are used.
func Sum(ds *appsv1.DaemonSet, statuses []Status) appsv1.DaemonSetStatus {
	sum, _ := SumWith(ds, slices.Clone(statuses), Rest{})
	return sum
}

// SumWith is Sum with some hosts summarized in rest. It also returns the position of an update in waves. It modifies statuses.
func SumWith(ds *appsv1.DaemonSet, statuses []Status, rest Rest) (appsv1.DaemonSetStatus, Position) {
	current := ""
	if rest.Done > 0 {
		current = rest.Revision
	}
	normalizeStatuses(ds, statuses, current)
	rest.Course.addWindow(statuses)
	sum := appsv1.DaemonSetStatus{
		CollisionCount: ds.Status.CollisionCount, ObservedGeneration: observedGeneration(ds, statuses, rest),
		DesiredNumberScheduled: rest.Done, CurrentNumberScheduled: rest.Done, NumberReady: rest.Done, NumberAvailable: rest.Done, UpdatedNumberScheduled: rest.Done,
	}
	for i := range statuses {
		s := &statuses[i]
		if !s.Placed {
			sum.NumberMisscheduled += oneIf(s.HasPod)
			continue
		}
		sum.DesiredNumberScheduled++
		sum.CurrentNumberScheduled += oneIf(s.HasPod)
		sum.NumberReady += oneIf(s.HasPod && s.Ready)
		sum.NumberAvailable += oneIf(s.HasPod && s.Available)
		sum.UpdatedNumberScheduled += oneIf(s.HasPod && s.Updated)
	}
	sum.NumberUnavailable = sum.DesiredNumberScheduled - sum.NumberAvailable
	at := rest.Course.currentPosition(ds, statuses, rest.Done > 0)
	wave := rest.Course.describePosition(at)
	sum.Conditions = []appsv1.DaemonSetCondition{
		withTransitionTime(ds, statuses, rest, availableCondition(ds, sum, statuses)),
		withTransitionTime(ds, statuses, rest, progressingCondition(ds, sum, statuses, wave)),
		withTransitionTime(ds, statuses, rest, blockedCondition(ds, sum, statuses, rest.Course, at)),
	}
	sum.Conditions = append(sum.Conditions, unstableCondition(ds, statuses, rest)...)
	sum.Conditions = append(sum.Conditions, bothFailCondition(ds, sum.DesiredNumberScheduled, statuses, rest)...)
	return sum, at
}

// normalizedCopy returns a copy of the statuses after normalizeStatuses.
func normalizedCopy(ds *appsv1.DaemonSet, statuses []Status, current string) []Status {
	statuses = slices.Clone(statuses)
	normalizeStatuses(ds, statuses, current)
	return statuses
}

// normalizeStatuses corrects stale statuses. The pod of an unreachable host counts as not ready, although it may still run. In a status of
// another generation, Updated is set if the pod has the revision that other hosts now report as current.
func normalizeStatuses(ds *appsv1.DaemonSet, statuses []Status, current string) {
	for i := range statuses {
		if s := &statuses[i]; s.Generation == ds.Generation && s.HasPod && s.Updated {
			current = max(current, s.Revision) // all report the same, or one of them is wrong; max makes the result independent of their order
		}
	}
	for i := range statuses {
		s := &statuses[i]
		if s.Silent != "" {
			s.Ready, s.Available = false, false
		}
		if s.Generation != ds.Generation {
			s.Updated = current != "" && s.Revision == current
		}
	}
}

// observedGeneration returns the generation that every host has acted on, for which kubectl waits. Unreachable hosts do not count, because
// one dead machine would delay every rollout.
func observedGeneration(ds *appsv1.DaemonSet, statuses []Status, rest Rest) int64 {
	observed, anyReachable := ds.Generation, rest.Done+rest.Away > 0
	for i := range statuses {
		s := &statuses[i]
		if s.Silent != "" {
			continue
		}
		anyReachable = true
		if s.Unheard {
			observed = min(observed, ds.Generation-1)
		}
		if !s.Unheard || s.Generation > 0 { // the generation of a host that never sent a status is unknown
			observed = min(observed, s.Generation)
		}
	}
	if !anyReachable {
		return 0
	}
	return observed
}

func oneIf(yes bool) int32 {
	if yes {
		return 1
	}
	return 0
}

func availableCondition(ds *appsv1.DaemonSet, sum appsv1.DaemonSetStatus, statuses []Status) appsv1.DaemonSetCondition {
	c := appsv1.DaemonSetCondition{Type: ConditionAvailable, Status: corev1.ConditionTrue, Reason: reasons.AllPodsAvailable}
	c.Message = fmt.Sprintf("%d of %d pods are available", sum.NumberAvailable, sum.DesiredNumberScheduled)
	if sum.NumberUnavailable > 0 {
		c.Status, c.Reason = corev1.ConditionFalse, reasons.PodsUnavailable
		missing := func(s *Status) bool { return s.Placed && !s.Available }
		c.Message += describeHosts(statuses, missing, func(s *Status) string { return cmp.Or(s.Silent, s.Explain(ds.Name)) })
	}
	return c
}

func progressingCondition(ds *appsv1.DaemonSet, sum appsv1.DaemonSetStatus, statuses []Status, wave string) appsv1.DaemonSetCondition {
	c := appsv1.DaemonSetCondition{Type: ConditionProgressing, Status: corev1.ConditionTrue}
	c.Message = fmt.Sprintf("%d of %d pods are updated", sum.UpdatedNumberScheduled, sum.DesiredNumberScheduled)
	complete := isComplete(ds, sum)
	named := func(s *Status) bool { return isBehind(ds, s) || (s.Placed && !s.Updated) }
	switch {
	case anyStatus(statuses, func(s *Status) bool { return isStuck(ds, s) }):
		c.Status, c.Reason = corev1.ConditionFalse, reasons.ProgressDeadlineExceeded
		named = func(s *Status) bool { return isStuck(ds, s) }
	case complete && sum.NumberUnavailable == 0:
		c.Reason = reasons.RolloutComplete
	case complete:
		c.Reason = reasons.WaitingForAvailability
		c.Message += fmt.Sprintf(", %d of them available", sum.NumberAvailable)
	case Paused(ds):
		c.Status, c.Reason = corev1.ConditionUnknown, reasons.RolloutPaused
	case isOnDelete(ds):
		c.Reason = reasons.WaitingForDelete
	default:
		c.Reason = reasons.RolloutInProgress
		c.Message += withPrefix("; ", wave)
	}
	c.Message += describeHosts(statuses, named, func(s *Status) string {
		switch {
		case s.Silent != "":
			return s.Silent
		case isBehind(ds, s):
			return behindMessage
		}
		return s.Explain(ds.Name)
	})
	return c
}

func isComplete(ds *appsv1.DaemonSet, sum appsv1.DaemonSetStatus) bool {
	return sum.ObservedGeneration >= ds.Generation && sum.UpdatedNumberScheduled == sum.DesiredNumberScheduled
}

// isStuck reports whether the host missed the progress deadline in its turn, and has acted on the newest version.
func isStuck(ds *appsv1.DaemonSet, s *Status) bool { return s.haltsUpdate() && !isBehind(ds, s) }

// isHeldByWave reports whether a host abstains because its wave is not open. A host that cannot create its next pod reports that instead.
func (s *Status) isHeldByWave() bool {
	return s.Code == CodeWave || s.Aside && s.Code != CodeAside && s.Code != CodeNone
}

// cannotUpdate reports whether a host keeps its older pod because it cannot create the next pod.
// Outside the maintenance window it does not abstain.
func (s *Status) cannotUpdate() bool {
	return (s.Aside || s.Code == CodeAside) && s.Placed && !s.Updated && !s.isHeldByWave()
}

// onlyConfig reports whether only ConfigMaps and Secrets have changed for the matching hosts. A rollback does not restore those.
func onlyConfig(statuses []Status, match func(*Status) bool) bool {
	return !anyStatus(statuses, func(s *Status) bool { return match(s) && !s.OnlyConfig })
}

// isLate reports whether a host is reachable but has not acted on the current version in time.
func isLate(s *Status) bool { return s.Late && s.Unheard && !s.HostRebooting }

// lostHosts returns a predicate for unreachable hosts that the update waits for: the update may have caused the failure, or other hosts
// report waiting for them. Hosts that failed before their wave are skipped. No host matches if no pod is left to replace: a host that has
// shut down has no pod, so the counts alone would look like an update.
func lostHosts(ds *appsv1.DaemonSet, statuses []Status) func(*Status) bool {
	waitedFor := awaitedHosts(ds, statuses, CodeFailed)
	pending := anyStatus(statuses, func(s *Status) bool { return s.Updating || s.isOld() })
	return func(s *Status) bool {
		return pending && s.Silent != "" && !s.HostRebooting && (s.Updating || s.Placed && !isBehind(ds, s) && !s.isHeldByWave() && !s.Kept || waitedFor(s))
	}
}

// failingHosts returns a predicate for hosts that have had no available pod for a while and that other hosts report waiting for,
// or that keep their wave open.
func failingHosts(ds *appsv1.DaemonSet, statuses []Status, stage Stage) func(*Status) bool {
	waitedFor := awaitedHosts(ds, statuses, CodeUnavailable)
	return func(s *Status) bool {
		holdsWave := !stage.IsReleased() && s.staysBroken() && !s.isHeldByWave()
		return s.Late && !s.Unheard && !s.HostRebooting && (waitedFor(s) || holdsWave)
	}
}

// awaitedHosts returns a predicate for hosts that other hosts wait for with the code. A status lists only the first awaited host.
func awaitedHosts(ds *appsv1.DaemonSet, statuses []Status, code Code) func(*Status) bool {
	named := map[string]bool{}
	for i := range statuses {
		if s := &statuses[i]; s.Code == code && s.Placed && s.Silent == "" && !isBehind(ds, s) {
			first, _, _ := strings.Cut(s.Detail, moreHostsSeparator)
			named[first] = true
		}
	}
	return func(s *Status) bool {
		return len(named) > 0 && (named[shortenText(s.Node, maxDetail)] || named[shortenText(s.Node, maxFirstHostName)])
	}
}

// blockedCondition returns ConditionBlocked with the hosts that need attention.
func blockedCondition(ds *appsv1.DaemonSet, sum appsv1.DaemonSetStatus, statuses []Status, course WaveProgress, at Position) appsv1.DaemonSetCondition {
	c := appsv1.DaemonSetCondition{Type: ConditionBlocked, Status: corev1.ConditionFalse, Reason: reasons.NotBlocked, Message: "the rollout is not blocked"}
	explain := func(s *Status) string {
		if isLate(s) {
			return behindMessage
		}
		return cmp.Or(s.Silent, s.Explain(ds.Name))
	}
	wave, running := course.describePosition(at), !Paused(ds)
	stuck := func(s *Status) bool { return isStuck(ds, s) }
	isOpen := running && course.Stage.OpenWave() > 0 && !course.Stage.IsLast()
	holdsWave := func(s *Status) bool { return isOpen && s.holdsWave() && !isBehind(ds, s) }
	for _, blocker := range []struct {
		reason, message string
		hosts           func(*Status) bool // or nil, if the whole update waits
		whole           bool
	}{
		{BlockedByStuckHost, haltedMessage(ds, statuses), stuck, false},
		{reasons.CheckFailed, "halted: " + wave + ". Apply a working version", nil, running && course.Stage.Failed},
		{reasons.RemovalHeld, removalMessage(ds) + "; if that is intended, run: " + promoteCommand(ds), nil, running && course.holdsRemoval(ds)},
		{reasons.AnomalyHeld, anomalyHoldMessage, holdsWave, false},
		{BlockedByLostHost, "waiting for unreachable hosts; remove a host that is permanently gone with picket delete node", lostHosts(ds, statuses), false},
		{BlockedByFailingHost, "waiting for hosts whose pod is not available", failingHosts(ds, statuses, course.Stage), false},
		{BlockedByLateHost, "waiting for hosts that are reachable but have not applied the change; check their picketd logs", isLate, false},
		{BlockedByWave, wave + "; to continue, run: " + promoteCommand(ds), nil, running && at.State == WaveHeld},
		{BlockedByAsideHosts, "some hosts cannot create the new pod and keep their current pod", (*Status).cannotUpdate, false},
		{BlockedByStuckWave, wave, nil, running && at.State == WaveStuck},
		{reasons.CheckNotPassed, wave, nil, running && course.isCheckBlocking(at)},
		{BlockedByPause, "the update is paused; to continue, run picket rollout resume", func(s *Status) bool { return !running && s.Placed && !s.Updated }, false},
		{reasons.WindowClosed, course.Window.Message, nil, !isOnDelete(ds) && course.awaitsWindow(statuses, at.State)},
	} {
		if (blocker.whole || blocker.hosts != nil && anyStatus(statuses, blocker.hosts)) && (!isComplete(ds, sum) || blocker.reason == BlockedByStuckHost) {
			c.Status, c.Reason, c.Message = corev1.ConditionTrue, blocker.reason, blocker.message
			if blocker.hosts != nil {
				c.Message += describeHosts(statuses, blocker.hosts, explain)
			}
			break
		}
	}
	return c
}

// holdsRemoval reports whether the update waits for a user because it would remove most pods.
func (c WaveProgress) holdsRemoval(ds *appsv1.DaemonSet) bool {
	return protect.PlacementOf(ds.Annotations).Removes != "" && len(c.Waves) > 0 && c.Stage.OpenWave() == 1
}

func removalMessage(ds *appsv1.DaemonSet) string {
	return "the new placement would remove the pods from " + protect.PlacementOf(ds.Annotations).Removes + " hosts. Check nodeSelector, affinity and tolerations"
}

// haltedMessage returns why hosts are stuck, and the remedy.
func haltedMessage(ds *appsv1.DaemonSet, statuses []Status) string {
	halted := "halted: a new pod did not become available within the progress deadline"
	crash := describeCrash(ds, statuses)
	switch limit, _ := MaxRestarts(ds); {
	case hasCutoff(ds, statuses):
		halted = "halted: a new pod disconnected its host from the other hosts"
	case anyStatus(statuses, func(s *Status) bool { return isStuck(ds, s) && int(s.Trial.Disruptions) > limit }):
		halted = fmt.Sprintf("halted: %s more often than %s allows (%d)", cmp.Or(crash, "a new pod stopped being ready"), AnnotationMaxRestarts, limit)
	case crash != "":
		halted = "halted: " + crash
	case hasLateFailure(ds, statuses):
		halted = "halted: a new pod did not stay available"
	}
	switch {
	case isOutage(ds, statuses):
		return halted + ", and old pods fail too. Check the services that the pods depend on"
	case !anyStatus(statuses, func(s *Status) bool { return isStuck(ds, s) && !s.cannotSetUpPod() }):
		return halted + ". " + failure.HostAdvice
	case onlyConfig(statuses, func(s *Status) bool { return isStuck(ds, s) }):
		return halted + " after ConfigMaps or Secrets changed. Fix them and apply them again"
	case rollsBack(ds) && !protect.PlacementOf(ds.Annotations).New:
		return halted + ". Apply a working version; meanwhile, picket rolls back if it can"
	}
	return halted + ". Apply a working version"
}

func hasCutoff(ds *appsv1.DaemonSet, statuses []Status) bool {
	return anyStatus(statuses, func(s *Status) bool { return isStuck(ds, s) && s.Code == CodeCutOff })
}

func hasLateFailure(ds *appsv1.DaemonSet, statuses []Status) bool {
	return anyStatus(statuses, func(s *Status) bool { return isStuck(ds, s) && s.failedLate() })
}

// behindMessage is the text for a host that is behind. It has no generation, because a change outside the spec has none that users know.
const behindMessage = "the host has not acknowledged the latest change yet"

// isBehind reports whether the host, as far as is known, has not acted on the present generation.
func isBehind(ds *appsv1.DaemonSet, s *Status) bool { return s.Unheard || s.Generation < ds.Generation }

func anyStatus(statuses []Status, match func(*Status) bool) bool {
	for i := range statuses {
		if match(&statuses[i]) {
			return true
		}
	}
	return false
}

// describeHosts lists the first maxNamed matching hosts by name, each with its reason, and the number of the others.
func describeHosts(statuses []Status, match func(*Status) bool, why func(*Status) string) string {
	var first []*Status
	matching := 0
	for i := range statuses {
		s := &statuses[i]
		if !match(s) {
			continue
		}
		matching++
		at, _ := slices.BinarySearchFunc(first, s, func(a, b *Status) int { return cmp.Compare(a.Node, b.Node) })
		if at < maxNamed {
			first = slices.Insert(first, at, s)
			first = first[:min(len(first), maxNamed)]
		}
	}
	if matching == 0 {
		return ""
	}
	var named []string
	for _, s := range first {
		named = append(named, s.Node+": "+shortenText(why(s), maxReason))
	}
	return " (" + shortlist.Semicolons.JoinFirst(named, matching) + ")"
}

// withTransitionTime sets a condition's transition time. An unchanged condition keeps its time. Otherwise it gets the latest time in the
// statuses, but none before the last transition. No clock is read, so hosts with the same statuses show the same time.
func withTransitionTime(ds *appsv1.DaemonSet, statuses []Status, rest Rest, c appsv1.DaemonSetCondition) appsv1.DaemonSetCondition {
	before := statusof.DaemonSet(ds.Status, c.Type)
	c.LastTransitionTime = before.LastTransitionTime
	if before.Status == c.Status {
		return c
	}
	latest := rest.Latest
	if created := ds.CreationTimestamp.Time; created.After(latest) {
		latest = created // no host has reported a status yet
	}
	for i := range statuses {
		for _, at := range [...]time.Time{statuses[i].Since, statuses[i].SilentSince} {
			if at.After(latest) {
				latest = at
			}
		}
	}
	if !latest.Before(before.LastTransitionTime.Time) {
		c.LastTransitionTime = metav1.NewTime(latest)
	}
	return c
}
