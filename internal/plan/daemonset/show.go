package daemonset

import (
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/statusof"
)

// This file writes a verdict into the status that clients see. verdict.Of reads it from there.

// Display has what a status shows besides the verdict.
type Display struct {
	// Previous is the status that clients have seen so far.
	Previous appsv1.DaemonSetStatus
	History  []*appsv1.ControllerRevision
	// Failure is the failure that stands, if any.
	Failure *failure.Failure
	// Changed is when this host received the DaemonSet's version.
	Changed time.Time
}

// Status returns the status that clients see.
func (j Judgment) Status(d Display) appsv1.DaemonSetStatus {
	s := *j.DaemonSet.Status.DeepCopy()
	s.UpdatedNumberScheduled = j.UpToDate

	// With no selected host, the counts of a failed update would look complete.
	isRolledBack := j.Verdict.State == verdict.RolledBack
	s.ObservedGeneration = min(s.ObservedGeneration, j.Generation)
	if j.ConfigUnobserved || (isRolledBack && s.DesiredNumberScheduled == 0) {
		s.ObservedGeneration = min(s.ObservedGeneration, j.Generation-1)
	}

	if len(s.Conditions) > 0 { // otherwise no status has been summed yet
		s.Conditions = slices.Insert(s.Conditions, 1, withTransitionTime(j.progressingCondition(), d.Previous, j.Latest))
	}
	if j.Verdict.Away != "" {
		setCondition(&s, failure.ConditionHostsAway, corev1.ConditionTrue, j.Away.Reason, j.Away.Message, d.Changed)
	}
	if j.Outlook.Message != "" && j.isObserved() {
		setCondition(&s, failure.ConditionAtRisk, corev1.ConditionTrue, reasons.PodInTrouble, j.Outlook.Message, j.Outlook.Since)
	}

	switch blocked := statusof.DaemonSet(s, ConditionBlocked); {
	case isRolledBack:
		j.addRollback(&s, d)
	case j.Verdict.State == verdict.Halted && j.RollbackFollows:
		message := blocked.Message + "; meanwhile, picket rolls back if it can"
		setCondition(&s, ConditionBlocked, blocked.Status, blocked.Reason, message, blocked.LastTransitionTime.Time)
	case j.Verdict.IsStalled():
		setCondition(&s, reasons.Stalled, blocked.Status, blocked.Reason, blocked.Message, blocked.LastTransitionTime.Time)
	}
	return s
}

func (j Judgment) progressingCondition() appsv1.DaemonSetCondition {
	c := appsv1.DaemonSetCondition{Type: ConditionProgressing, Message: j.Progress}
	c.Status, c.Reason = j.Current.Progressing(j.IsUpdated, j.DaemonSet.Status.NumberUnavailable == 0)
	if j.Current.State == verdict.WaitingForRegistry {
		c.Message = waitsForRegistry
	}
	return c
}

const waitsForRegistry = "the pods run a fallback image; they count as updated when the registry confirms that image"

// addRollback sets the conditions of an update that was rolled back. A fault that blocks the rollback itself stays visible.
func (j Judgment) addRollback(s *appsv1.DaemonSetStatus, d Display) {
	ds := j.DaemonSet
	failed := "the update"
	if number := revisionNumber(d.History, ds.Annotations[revisionmeta.AnnotationFailed]); number > 0 {
		failed = fmt.Sprintf("revision %d", number)
	}
	advice := "Apply a corrected version"
	if files := revisionmeta.FilesOfChange(ds, d.History); files != "" {
		advice = revisionmeta.CorrectFiles(files)
	}
	if d.Failure != nil && d.Failure.MayBeHostFault() {
		advice = failure.HostAdvice
	}
	message := failed + " failed and was rolled back. " + advice + ", or accept the restored revision with: " + revisionmeta.AcceptCommand(ds)

	setCondition(s, ConditionProgressing, corev1.ConditionFalse, reasons.RolledBack, message, d.Changed)
	if slices.Contains([]string{"", reasons.WaveHeld, reasons.Paused, reasons.WindowClosed}, j.blocker()) {
		setCondition(s, ConditionBlocked, corev1.ConditionTrue, reasons.RolledBack, message, d.Changed)
	}
	setCondition(s, reasons.Stalled, corev1.ConditionTrue, reasons.RolledBack, message, d.Changed)
}

// setCondition adds or replaces a condition.
func setCondition(s *appsv1.DaemonSetStatus, kind appsv1.DaemonSetConditionType, status corev1.ConditionStatus, reason, message string, since time.Time) {
	c := appsv1.DaemonSetCondition{Type: kind, Status: status, Reason: reason, Message: message, LastTransitionTime: metav1.NewTime(since).Rfc3339Copy()}
	i := slices.IndexFunc(s.Conditions, func(other appsv1.DaemonSetCondition) bool { return other.Type == kind })
	if i < 0 {
		s.Conditions = append(s.Conditions, c)
		return
	}
	s.Conditions[i] = c
}
