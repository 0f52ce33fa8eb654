package verdict

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/statusof"
)

// Of reads the verdict from the conditions of a DaemonSet that an agent has published.
func Of(ds *appsv1.DaemonSet) Verdict {
	s := ds.Status
	progress := statusof.DaemonSet(s, reasons.Progressing).Reason
	if progress == reasons.RolledBack {
		return Verdict{State: RolledBack, Final: true}
	}

	v := Verdict{
		Away:         statusof.DaemonSet(s, failure.ConditionHostsAway).Reason,
		RunsFallback: statusof.DaemonSet(s, reasons.ImagesResolved).Reason == reasons.FallbackImage,
	}
	blocker := ""
	if c := statusof.DaemonSet(s, reasons.RolloutBlocked); c.Status == corev1.ConditionTrue {
		blocker = c.Reason
	}
	if s.ObservedGeneration < ds.Generation && progress != reasons.RolloutPaused && blocker != reasons.HostBehind {
		return Verdict{State: Progressing, RunsFallback: v.RunsFallback}
	}

	v.State = readState(s, progress, blocker, v)
	if v.State.HasBlocker() {
		v.Reason = blocker
	}

	isStalled := statusof.DaemonSet(s, reasons.Stalled).Status == corev1.ConditionTrue
	switch {
	case v.State == Halted:
		v.Final = isStalled
	case v.State == WaitingForWindow:
		v.NeedsUser = statusof.DaemonSet(s, failure.ConditionFailed).Reason == reasons.Retrying
	case v.State == Blocked:
		v.NeedsUser = isStalled || blocker == reasons.WaveStuck
	}
	return v
}

func readState(s appsv1.DaemonSetStatus, progress, blocker string, v Verdict) State {
	isDoneWhereReachable := v.Away == reasons.WillCatchUp || v.Away == reasons.LostAfterUpdate
	switch {
	case progress == reasons.RolloutPaused:
		return Paused
	case progress == reasons.WaitingForRegistry, isDoneWhereReachable && v.RunsFallback:
		return WaitingForRegistry
	case isDoneWhereReachable:
		return Complete
	case progress == reasons.RolloutComplete && s.DesiredNumberScheduled == 0:
		return NoHosts
	case progress == reasons.RolloutComplete:
		return Complete
	case blocker == reasons.HostStuck, blocker == reasons.CheckFailed:
		return Halted
	case progress == reasons.WaitingForAvailability && v.Away == reasons.MostHostsAway:
		return OutOfReach
	case progress == reasons.WaitingForAvailability:
		return OfUnavailablePods(s)
	case blocker == reasons.WaveHeld:
		return Held
	case blocker == reasons.WindowClosed:
		return WaitingForWindow
	case blocker != "" && blocker != reasons.Paused:
		return Blocked
	case progress == reasons.WaitingForDelete:
		return WaitingForDelete
	}
	return Progressing
}
