package daemonset

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/statusof"
)

// This file derives the verdict about an update. Nothing else does: show.go, picket why, the history and all clients map it by the table
// of package verdict.

// Case is what Judge decides on.
type Case struct {
	// DaemonSet has the status of Sum, which may still be that of an earlier version. Tally belongs to that status.
	DaemonSet *appsv1.DaemonSet
	Tally
	// Generation is the generation that users see.
	Generation int64
	// IsRetry: the revision has failed before, and no canary has passed since.
	IsRetry bool
	// RunsFallback: a tag of the revision has a digest that its registry has not confirmed.
	RunsFallback bool
}

// Judgment is the result of Judge.
type Judgment struct {
	Case
	// Verdict is about the user's last change. Current is about the current revision, and differs only after a rollback.
	Verdict, Current verdict.Verdict
	// UpToDate is the number of updated pods that users see. kubectl and Helm judge by the counts alone, so it is less than the desired
	// number while the user's change does not run.
	UpToDate int32
}

// Judge returns the verdict about an update.
func Judge(c Case) Judgment {
	j := Judgment{Case: c}
	j.Current = verdict.Verdict{State: c.state(), RunsFallback: c.RunsFallback}
	if j.Current.State.HasBlocker() {
		j.Current.Reason = c.blocker()
	}
	if c.isObserved() {
		j.Current.Away = c.Away.Reason
	}

	switch v := &j.Current; {
	case v.State == verdict.Halted:
		v.Final = !c.RollbackFollows && !c.Outlook.Undecided
	case v.Reason == reasons.RemovalHeld, v.Reason == reasons.WaveStuck:
		v.NeedsUser = true
	case v.Reason == reasons.AnomalyHeld:
		v.NeedsUser = c.HoldStays
	case v.State == verdict.WaitingForWindow:
		v.NeedsUser = c.IsRetry // otherwise a client would report success for a change that has only failed so far
	}

	j.Verdict = j.Current
	if revisionmeta.HasFailed(c.DaemonSet) {
		j.Verdict = verdict.Verdict{State: verdict.RolledBack, Final: true}
	}
	j.UpToDate = j.countUpToDate()
	return j
}

// isObserved reports whether all reachable hosts have acted on the user's last change.
func (c Case) isObserved() bool {
	return c.DaemonSet.Status.ObservedGeneration >= c.Generation && !c.ConfigUnobserved
}

// blocker returns the reason of ConditionBlocked; "" if nothing blocks the update.
func (c Case) blocker() string {
	blocked := statusof.DaemonSet(c.DaemonSet.Status, ConditionBlocked)
	if blocked.Status != corev1.ConditionTrue {
		return ""
	}
	return blocked.Reason
}

func (c Case) state() verdict.State {
	ds, blocker := c.DaemonSet, c.blocker()
	isObserved := c.isObserved()
	isDoneWhereReachable := slices.Contains([]string{reasons.WillCatchUp, reasons.LostAfterUpdate}, c.Away.Reason)

	switch {
	case isObserved && (blocker == reasons.HostStuck || blocker == reasons.CheckFailed):
		return verdict.Halted
	case isObserved && isDoneWhereReachable:
		return c.stateWhenDone()
	case isObserved && c.IsUpdated:
		return c.stateOfPods()
	case Paused(ds):
		return verdict.Paused
	case blocker == reasons.HostBehind:
		return verdict.Blocked
	case !isObserved:
		return verdict.Progressing // any other blocker may be that of the previous change
	case blocker == reasons.WaveHeld:
		return verdict.Held
	case blocker == reasons.WindowClosed:
		return verdict.WaitingForWindow
	case blocker != "" && blocker != reasons.Paused:
		return verdict.Blocked
	case isOnDelete(ds):
		return verdict.WaitingForDelete
	}
	return verdict.Progressing
}

// stateOfPods returns the state of an update that has given all hosts the revision.
func (c Case) stateOfPods() verdict.State {
	switch s := c.DaemonSet.Status; {
	case c.Away.Reason == reasons.MostHostsAway: // the counts lack the hosts that have never sent a status
		return verdict.OutOfReach
	case s.DesiredNumberScheduled == 0:
		return verdict.NoHosts
	case s.NumberUnavailable == 0:
		return c.stateWhenDone()
	case c.AwaitsCanary:
		return verdict.Progressing
	default:
		return verdict.OfUnavailablePods(s)
	}
}

func (c Case) stateWhenDone() verdict.State {
	if c.RunsFallback {
		return verdict.WaitingForRegistry
	}
	return verdict.Complete
}

func (j Judgment) countUpToDate() int32 {
	s := j.DaemonSet.Status
	switch {
	case j.Verdict.State == verdict.RolledBack, j.RunsFallback:
		return 0
	case s.UpdatedNumberScheduled < s.DesiredNumberScheduled:
		return s.UpdatedNumberScheduled
	}

	unproven := j.Failing
	hasPassed := j.IsUpdated && s.NumberUnavailable == 0
	if j.AwaitsCanary && !hasPassed {
		unproven = max(unproven, 1)
	}
	return max(0, s.UpdatedNumberScheduled-unproven)
}
