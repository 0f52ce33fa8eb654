package verdict

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// row has the words for a state.
type row struct {
	progressing string          // the reason of the condition Progressing
	rollout     string          // the state in picket why, picket status and the dashboard
	history     history.Outcome // the outcome in picket history
}

// The history describes a change, and picket why the present pods. So they differ while some pods are not available.
var table = map[State]row{
	Progressing:        {reasons.RolloutInProgress, reasons.Progressing, history.Progressing},
	Complete:           {reasons.RolloutComplete, reasons.Complete, history.Complete},
	NoHosts:            {reasons.RolloutComplete, reasons.NoHosts, history.Complete},
	WaitingForRegistry: {reasons.WaitingForRegistry, reasons.Blocked, history.Progressing},
	Degraded:           {reasons.WaitingForAvailability, reasons.Progressing, history.Complete},
	Unavailable:        {reasons.WaitingForAvailability, reasons.Progressing, history.Unavailable},
	OutOfReach:         {reasons.WaitingForAvailability, reasons.Unavailable, history.Unavailable},
	Paused:             {reasons.RolloutPaused, reasons.Paused, history.Progressing},
	Held:               {reasons.RolloutInProgress, reasons.Held, history.Progressing},
	WaitingForWindow:   {reasons.RolloutInProgress, reasons.WaitingForWindow, history.Progressing},
	WaitingForDelete:   {reasons.WaitingForDelete, reasons.WaitingForDelete, history.Progressing},
	Blocked:            {reasons.RolloutInProgress, reasons.Blocked, history.Progressing},
	Halted:             {reasons.RolloutInProgress, reasons.Blocked, history.Halted},
	RolledBack:         {reasons.RolledBack, reasons.RolledBack, history.RolledBack},
}

// Rollout returns the state that picket why, picket status and the dashboard show.
func (v Verdict) Rollout() string { return table[v.State].rollout }

// Outcome returns the outcome that picket history shows.
func (v Verdict) Outcome() history.Outcome {
	if v.Reason == reasons.AnomalyHeld {
		return history.Held
	}
	return table[v.State].history
}

// Progressing returns the status and the reason of the condition Progressing. As in Kubernetes, that is complete only when unreachable hosts
// have an available pod too. isUpdated and isAvailable say that of all hosts that the counts include.
func (v Verdict) Progressing(isUpdated, isAvailable bool) (corev1.ConditionStatus, string) {
	switch {
	case v.Reason == reasons.HostStuck:
		return corev1.ConditionFalse, reasons.ProgressDeadlineExceeded
	case v.State == Paused:
		return corev1.ConditionUnknown, table[Paused].progressing
	case v.IsComplete() && !isUpdated:
		return corev1.ConditionTrue, reasons.RolloutInProgress
	case v.IsComplete() && !isAvailable:
		return corev1.ConditionTrue, reasons.WaitingForAvailability
	}
	return corev1.ConditionTrue, table[v.State].progressing
}
