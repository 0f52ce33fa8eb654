package daemonset

import (
	"cmp"
	"fmt"
	"slices"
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

// maxNamed limits how many hosts a condition's message lists, maxReason the text about each of them, in bytes.
const (
	maxNamed  = 5
	maxReason = 200
)

// Tally has what the counts and conditions of Sum do not show. Judge derives the verdict from both.
type Tally struct {
	Position
	// IsUpdated: all hosts have acted on this version, all placed hosts have a pod of the revision, and no canary is on trial.
	IsUpdated bool
	// AwaitsCanary: the first wave of a protected update has not ended.
	AwaitsCanary bool
	// Failing counts the updated pods that do not work, although a client would accept them.
	Failing int32
	// Progress is the message of ConditionProgressing. Latest is the latest time in the statuses.
	Progress string
	Latest   time.Time

	// The caller of Sum sets the following fields.

	// ConfigUnobserved: a reachable host has not acted on a change of a Secret or ConfigMap that creates no generation.
	ConfigUnobserved bool
	// Outlook is set while a new pod is in trouble, but has not failed yet.
	Outlook failure.Outlook
	// RollbackFollows: the update has halted, and a door would roll it back.
	RollbackFollows bool
	// HoldStays: an anomaly has held the wave for a further soak time. Many holds end by themselves before that.
	HoldStays bool
	// Away is set if the update waits for nothing but hosts that are unreachable.
	Away HostsAway
}

// HostsAway has the reason and the message of failure.ConditionHostsAway.
type HostsAway struct{ Reason, Message string }

// Sum combines the statuses of the fleet's hosts into the counts of the DaemonSet, and the conditions that do not depend on the verdict.
// Each member needs a status, see Status.Silent and Status.Unheard, or must be summarized in rest. ds.Status is the previous result; only
// its conditions' transition times and its collision count are used. Sum modifies statuses.
func Sum(ds *appsv1.DaemonSet, statuses []Status, rest Rest) (appsv1.DaemonSetStatus, Tally) {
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

	course := rest.Course
	t := Tally{
		Position:  course.currentPosition(ds, statuses, rest.Done > 0),
		IsUpdated: isComplete(ds, sum) && !course.judgesCanary(ds, statuses),
		Failing:   countFailing(ds, statuses),
		Latest:    latestTime(ds, statuses, rest),
	}
	hasOpenCanaryWave := course.Stage.OpenWave() == 1 && HasCanary(ds, course.Update)
	t.AwaitsCanary = hasOpenCanaryWave || (t.Wave == 1 && protect.IsOn(ds.Annotations))
	t.Progress = describeProgress(ds, sum, statuses, course.describePosition(t.Position), t.IsUpdated)

	sum.Conditions = slices.Concat(
		[]appsv1.DaemonSetCondition{availableCondition(ds, sum, statuses), blockedCondition(ds, statuses, course, t.Position, t.IsUpdated)},
		unstableCondition(ds, statuses),
		bothFailCondition(ds, sum.DesiredNumberScheduled, statuses),
	)
	for i, c := range sum.Conditions {
		sum.Conditions[i] = withTransitionTime(c, ds.Status, t.Latest)
	}
	return sum, t
}

// countFailing returns Tally.Failing.
func countFailing(ds *appsv1.DaemonSet, statuses []Status) (failing int32) {
	isOfChart := ds.Annotations["meta.helm.sh/release-name"] != "" // Helm 3 accepts maxUnavailable pods that are not ready
	for i := range statuses {
		s := &statuses[i]
		isDown := !s.Available && (s.Silent == "" || s.Updating)
		fails := s.Stuck || s.Verdict.Halts() || (isOfChart && isDown)
		failing += oneIf(fails && s.hasPlacedPod() && s.Updated)
	}
	return failing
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
		s := &statuses[i]
		if s.Generation == ds.Generation && s.HasPod && s.Updated {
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
	observed := ds.Generation
	anyReachable := rest.Done+rest.Away > 0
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

// describeProgress returns Tally.Progress.
func describeProgress(ds *appsv1.DaemonSet, sum appsv1.DaemonSetStatus, statuses []Status, wave string, isUpdated bool) string {
	text := fmt.Sprintf("%d of %d pods are updated", sum.UpdatedNumberScheduled, sum.DesiredNumberScheduled)
	stuck := func(s *Status) bool { return isStuck(ds, s) }
	named := func(s *Status) bool {
		needsUpdate := s.Placed && !s.Updated
		return needsUpdate || isBehind(ds, s)
	}
	switch {
	case anyStatus(statuses, stuck):
		text += withPrefix("; ", describeCrash(ds, statuses))
		named = stuck
	case isUpdated && sum.NumberUnavailable > 0:
		text += fmt.Sprintf(", %d of them available", sum.NumberAvailable)
	case !isUpdated && !Paused(ds) && !isOnDelete(ds):
		text += withPrefix("; ", wave)
	}
	return text + describeHosts(statuses, named, func(s *Status) string {
		switch {
		case s.Silent != "":
			return s.Silent
		case isBehind(ds, s):
			return behindMessage
		}
		return s.Explain(ds.Name)
	})
}

func isComplete(ds *appsv1.DaemonSet, sum appsv1.DaemonSetStatus) bool {
	return sum.ObservedGeneration >= ds.Generation && sum.UpdatedNumberScheduled == sum.DesiredNumberScheduled
}

// isStuck reports whether the host missed the progress deadline in its turn, and has acted on the newest version.
func isStuck(ds *appsv1.DaemonSet, s *Status) bool { return s.haltsUpdate() && !isBehind(ds, s) }

// isHeldByWave reports whether a host abstains because its wave is not open. A host that cannot create its next pod reports that instead.
func (s *Status) isHeldByWave() bool {
	if s.Code == CodeWave {
		return true
	}
	// The code of a waiting host may describe its pod instead of its wave.
	return s.Aside && s.Code != CodeAside && s.Code != CodeNone
}

// cannotUpdate reports whether a host keeps its older pod because it cannot create the next pod.
// Outside the maintenance window it does not abstain.
func (s *Status) cannotUpdate() bool {
	needsUpdate := s.Placed && !s.Updated
	doesNotStart := s.Aside || s.Code == CodeAside
	return needsUpdate && doesNotStart && !s.isHeldByWave()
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

// latestTime returns the latest time in the statuses. No clock is read, so hosts with the same statuses show the same time.
func latestTime(ds *appsv1.DaemonSet, statuses []Status, rest Rest) time.Time {
	latest := latestOf(rest.Latest, ds.CreationTimestamp.Time) // no host may have reported a status yet
	for i := range statuses {
		for _, at := range [...]time.Time{statuses[i].Since, statuses[i].SilentSince} {
			if at.After(latest) {
				latest = at
			}
		}
	}
	return latest
}

// withTransitionTime sets a condition's transition time. An unchanged condition keeps its time. Otherwise it gets the latest time in the
// statuses, but none before the last transition.
func withTransitionTime(c appsv1.DaemonSetCondition, previous appsv1.DaemonSetStatus, latest time.Time) appsv1.DaemonSetCondition {
	before := statusof.DaemonSet(previous, c.Type)
	c.LastTransitionTime = before.LastTransitionTime
	if before.Status != c.Status && !latest.Before(before.LastTransitionTime.Time) {
		c.LastTransitionTime = metav1.NewTime(latest)
	}
	return c
}
