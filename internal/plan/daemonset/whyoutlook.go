package daemonset

import (
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file tells users what happens next while a new pod is in trouble, and when.

// slowStart is how long a new pod without an error may take to become ready before users are told of its deadline.
const slowStart = 30 * time.Second

// OutlookOf describes the host that has been in trouble for the longest time, if the update has waves or a rollback and has not failed yet.
// statuses must include all hosts whose pod is not available, is not updated or is soaking. The result may change at recheck, unless that
// is zero, even if no status does.
func OutlookOf(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision, statuses []Status, course WaveProgress, now time.Time) (o failure.Outlook, recheck time.Time) {
	stage := course.Stage
	if anyStatus(statuses, func(s *Status) bool { return isStuck(ds, s) }) {
		return failure.Outlook{Undecided: !stage.Failed && !isRevisionBlamed(ds, statuses)}, recheck
	}
	isGuarded := stage.Waves > 0 || rollsBack(ds)
	if !isGuarded || Paused(ds) || stage.Failed {
		return o, recheck
	}
	var first *Status
	troubled := 0
	for i := range statuses {
		s := &statuses[i]
		at, ok := s.troubleShownAt(ds)
		switch {
		case !ok:
			// The host's pod is in no trouble.
		case at.After(now):
			recheck = earliest(recheck, at)
		default:
			troubled++
			if first == nil || s.Trial.Since.Before(first.Trial.Since) {
				first = s
			}
		}
	}
	if first == nil {
		return o, recheck
	}
	o = failure.Outlook{Since: first.Trial.Since, Message: first.describeTrouble(ds) + ". " + describeConsequence(ds, history, course.Update, statuses)}
	if troubled > 1 {
		o.Message += fmt.Sprintf(". %d hosts are in trouble", troubled)
	}
	return o, recheck
}

// troubleShownAt returns from when users are told about the host's new pod. ok is false if the pod is in no trouble.
func (s *Status) troubleShownAt(ds *appsv1.DaemonSet) (at time.Time, ok bool) {
	t := s.Trial
	switch {
	case s.Silent != "" || s.HostRebooting || isBehind(ds, s):
		// The status does not show how the new pod is doing now.
		return at, false
	case s.Code == CodeAside && !rollsBack(ds):
		// Without Rollback, a pod that cannot be created has no deadline.
		return at, false
	case s.staysBroken():
		// The pod was broken before the update.
		return at, false
	case t.FailsAt.IsZero():
		// No deadline is running, so only disruptions can fail the pod.
		isUnsettled := s.Code == CodeSoaking || !s.Available
		return at, t.Disruptions > 0 && isUnsettled
	case t.Cause.Reason != trial.None || s.Code == CodeAside || s.newPodFails():
		// An error is shown at once, unlike a slow start.
		return at, true
	}
	return s.Trial.Since.Add(slowStart), true
}

// describeTrouble returns what has happened to the host's new pod, and when the pod fails.
func (s *Status) describeTrouble(ds *appsv1.DaemonSet) string {
	t := s.Trial
	if s.Code == CodeAside {
		return fmt.Sprintf("%s cannot create the new pod. The update fails at %s unless a host can create it", s.Node, formatTime(t.FailsAt))
	}
	text := "the new pod on " + s.Node + " is not ready"
	if t.Cause.Reason != trial.None {
		text = fmt.Sprintf("the new pod on %s was disrupted (%s)", s.Node, t.Cause)
	} else if s.Code.isError() && s.Code.isContainerReason() { // the names of the other codes mean nothing to users
		text += " (" + CauseOfTrouble(s.Code.String()).Reason + ")"
	}
	var limits []string
	if s.Code == CodeProbe && !t.WasDown && dockerlike.HasDefaults(ds.Spec.Template.Annotations) {
		limits = append(limits, "when its health check has used up its retries")
	}
	if !t.FailsAt.IsZero() {
		limits = append(limits, "at "+formatTime(t.FailsAt)+" unless it becomes available")
	}
	if t.Disruptions > 0 {
		// The default limit does not apply in a wave with Hold. A host that soaks is in no such wave.
		limit, set := MaxRestarts(ds)
		holds := func(w Wave) bool { return w.Hold }
		if set || s.Code == CodeSoaking || !slices.ContainsFunc(WavesOf(ds), holds) {
			limits = append(limits, fmt.Sprintf("after more than %d disruptions (%d so far)", limit, t.Disruptions))
		}
	}
	if s.Available || t.Proven {
		limits = append(limits, fmt.Sprintf("after two disruptions within %.0f minutes", trial.RepeatTime.Minutes()))
	}
	if s.Code == CodeSoaking {
		text += ", so its soak time lasts until " + s.Detail
	}
	return text + withPrefix(". It fails ", strings.Join(limits, ", or "))
}

// describeConsequence returns what picket does if the update fails.
func describeConsequence(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision, update revisionmeta.Update, statuses []Status) string {
	const halts = "If the update fails, it halts"
	if !rollsBack(ds) {
		return halts
	}
	to, whyNot := RollbackTarget(ds, history, update, statuses)
	if to == nil {
		return halts + ", because " + whyNot
	}
	return fmt.Sprint("If the update fails, picket rolls back to revision ", to.Revision)
}
