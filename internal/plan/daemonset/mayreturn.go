package daemonset

import (
	"cmp"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// watchSlack covers the difference between the clocks of hosts, and the time in which a failure becomes a rollback.
const watchSlack = time.Minute

// MayReturnTo returns the earlier revisions that an undo of an unfinished update, or an automatic rollback, may restore. ds has its
// status. history is sorted, see NextHistory; statuses are those of all hosts.
func MayReturnTo(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision, statuses []Status, now time.Time) []string {
	last := len(history) - 1
	if last < 1 {
		return nil
	}
	sum := &ds.Status
	unfinished := sum.ObservedGeneration < ds.Generation || min(sum.UpdatedNumberScheduled, sum.NumberAvailable) < sum.DesiredNumberScheduled
	if !unfinished {
		// After the update, only the failure of a watched pod starts a rollback.
		mayRollBack := rollsBack(ds) && outcomeOf(history[last]) != revisionmeta.OutcomeAvailable
		if !mayRollBack || !anyStatus(statuses, func(s *Status) bool { return s.mayBeWatched(ds, now) }) {
			return nil
		}
	}
	previous := history[last-1]
	return []string{RevisionHash(cmp.Or(revisionmeta.LastGood(history), previous)), RevisionHash(previous)}
}

// mayBeWatched reports whether a host may still watch its pod after an update has ended. A status does not show the watch of a healthy pod.
func (s *Status) mayBeWatched(ds *appsv1.DaemonSet, now time.Time) bool {
	if !s.hasPlacedPod() {
		return false
	}
	length := max(progressDeadline(ds), protect.MinWatchTime, trial.RepeatTime) + time.Duration(ds.Spec.MinReadySeconds)*time.Second + watchSlack
	return s.Verdict != verdictNone || now.Before(s.Since.Add(length))
}
