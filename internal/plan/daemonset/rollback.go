package daemonset

import (
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file chooses the revision that a rollback restores.

// RollbackTarget returns the newest revision that was available on all hosts, else the newest that has not failed. If there is no such
// revision, if the current revision is not the cause, or if the rollback would skip a revision that relabeled pods may come from, to is nil
// and whyNot explains. history is sorted, see NextHistory; statuses are those of all hosts.
func RollbackTarget(
	ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision, update revisionmeta.Update, statuses []Status,
) (to *appsv1.ControllerRevision, whyNot string) {
	last := len(history) - 1
	if last < 1 {
		return nil, "there is no earlier revision"
	}
	current := history[last]
	to = revisionmeta.LastGood(withLateOutcomes(history, statuses))
	switch {
	case update.Kind == revisionmeta.Restart:
		return nil, fmt.Sprintf("revision %d ran on all hosts before its ConfigMaps or Secrets changed", current.Revision)
	case outcomeOf(current) == revisionmeta.OutcomeAvailable, isProvenByStatuses(ds, statuses):
		return nil, fmt.Sprintf("revision %d was available on all hosts before, so its pod template is not the cause", current.Revision)
	case isOutage(ds, statuses):
		return nil, "pods that are not updated have failed too, so the update may not be the cause"
	case to == nil:
		return nil, "all earlier revisions have also failed"
	case update.Kind == revisionmeta.Rollback:
		return nil, fmt.Sprintf("revision %d is itself the result of an automatic rollback", current.Revision)
	case protect.HasReturned(ds.Annotations) && !oldPodsWorkBeside(current, statuses):
		return nil, "an earlier rollback did not help, and no old pods show that another would"
	}
	switch previous := history[last-1]; {
	case to.Name == previous.Name || !reliesOnPrevious(ds, statuses):
		// The rollback skips no revision that available pods come from.
	case protect.IsOn(ds.Annotations) && outcomeOf(previous) != revisionmeta.OutcomeFailed:
		to = previous
	default:
		return nil, fmt.Sprintf("a return to revision %d would also undo revision %d on hosts whose pods are available and unchanged",
			to.Revision, history[last-1].Revision)
	}
	if leadsToCurrent(history, to) {
		return nil, fmt.Sprintf("revision %d needs the deleted contents of %s", to.Revision, revisionmeta.Describe(revisionmeta.ErasedOf(to)))
	}
	return to, ""
}

// leadsToCurrent reports whether a return to an earlier revision has the current revision as its result, because they differ only in
// contents that are erased.
func leadsToCurrent(history []*appsv1.ControllerRevision, earlier *appsv1.ControllerRevision) bool {
	current := history[len(history)-1]
	contents, _ := revisionmeta.ContentsOnReturn(history, earlier)
	if len(revisionmeta.ErasedOf(earlier)) == 0 || !maps.Equal(contents, revisionmeta.ContentsOf(current)) {
		return false
	}
	before, errBefore := Template(earlier)
	now, errNow := Template(current)
	return errBefore == nil && errNow == nil && revisionmeta.SameTemplate(before, now)
}

// isProvenByStatuses reports whether the current template has been available on all hosts. With protection that is no proof: all pods
// may belong to canaries, which can still fail.
func isProvenByStatuses(ds *appsv1.DaemonSet, statuses []Status) bool {
	return !protect.IsOn(ds.Annotations) && revisionOutcome(ds, statuses, Stage{}) == revisionmeta.OutcomeAvailable
}

// withLateOutcomes returns a copy of the history for the choice of a target. It has other outcomes for the earlier revisions whose pods have
// failed in their watch, or have recovered, since the outcome was recorded.
func withLateOutcomes(history []*appsv1.ControllerRevision, statuses []Status) []*appsv1.ControllerRevision {
	history = slices.Clone(history)
	last := len(history) - 1
	for i := range last {
		pods := healthOf(RevisionHash(history[i]), statuses)
		if pods.isMajority(pods.failing) {
			history[i] = withOutcome(history[i], revisionmeta.OutcomeFailed)
		} else if stillWorks(history[i], history[last], statuses) {
			history[i] = withOutcome(history[i], revisionmeta.OutcomeAvailable)
		}
	}
	return history
}

func withOutcome(r *appsv1.ControllerRevision, outcome string) *appsv1.ControllerRevision {
	r = r.DeepCopy()
	metav1.SetMetaDataAnnotation(&r.ObjectMeta, revisionmeta.AnnotationOutcome, outcome)
	return r
}

// stillWorks reports whether all pods that the failed revision has not replaced have an earlier revision, and most of them work. That
// outweighs its outcome, which an outage may have spoiled.
func stillWorks(r, failed *appsv1.ControllerRevision, statuses []Status) bool {
	var working, others int
	for i := range statuses {
		switch s := &statuses[i]; {
		case !s.hasPlacedPod() || s.Revision == RevisionHash(failed):
			// The host has no pod of an earlier revision.
		case s.Revision != RevisionHash(r):
			return false
		case s.Available && !s.crashes() && s.Verdict < verdictFailing:
			working++
		default:
			others++
		}
	}
	return working > others
}

// oldPodsWorkBeside reports whether most of the reachable pods work that the failed revision has not replaced.
func oldPodsWorkBeside(failed *appsv1.ControllerRevision, statuses []Status) bool {
	var working, all int32
	for i := range statuses {
		s := &statuses[i]
		isReplaced := s.Revision == RevisionHash(failed) && !s.Kept
		if s.keepsPod() && s.Silent == "" && !isReplaced {
			working += oneIf(s.works())
			all++
		}
	}
	return 2*working > all
}

// reliesOnPrevious reports whether relabeled pods are available and none is stuck. The failure then says nothing against the revisions that
// these pods come from.
func reliesOnPrevious(ds *appsv1.DaemonSet, statuses []Status) (available bool) {
	for _, s := range statuses {
		if !s.Kept || !s.Placed || isBehind(ds, &s) {
			continue
		}
		if isStuck(ds, &s) {
			return false
		}
		available = available || s.Available
	}
	return available
}

// isOutage reports whether stuck hosts have seen old pods fail too, and no stuck host blames the revision.
func isOutage(ds *appsv1.DaemonSet, statuses []Status) bool {
	return anyStatus(statuses, func(s *Status) bool { return isStuck(ds, s) && s.Verdict == verdictOutage }) &&
		!isRevisionBlamed(ds, statuses)
}

func isRevisionBlamed(ds *appsv1.DaemonSet, statuses []Status) bool {
	return anyStatus(statuses, func(s *Status) bool { return isStuck(ds, s) && s.allowsRollback() })
}
