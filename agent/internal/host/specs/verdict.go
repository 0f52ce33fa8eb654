package specs

import (
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/statusof"
)

// kubectl and Helm judge an update by the counts and the observed generation alone. This file keeps these fields of a published DaemonSet
// from looking complete while the user's change does not run.

// conditionStalled makes the clients that use kstatus, such as Helm 4, stop waiting.
const conditionStalled appsv1.DaemonSetConditionType = reasons.Stalled

// Doubts are the facts that a DaemonSet's counts do not show.
type Doubts struct {
	// Failing counts the updated pods that do not work, although a client would accept them.
	Failing int32
	// ConfigUnobserved is set while a reachable host has not acted on a change of a Secret or ConfigMap that creates no generation.
	ConfigUnobserved bool
	// Outlook is set while a new pod is in trouble, but has not failed yet.
	Outlook failure.Outlook
	// StaysHalted is set if the revision has failed, and no rollback follows.
	StaysHalted bool
	// StaysHeld is set if an anomaly has held the wave for a further soak time. Many holds end by themselves before that.
	StaysHeld bool
	// InFirstWave is set if the update is at its first wave.
	InFirstWave bool
	// Away is set if the update waits for nothing but hosts that are unreachable.
	Away HostsAway
}

// HostsAway has the reason and the message of failure.ConditionHostsAway.
type HostsAway struct{ Reason, Message string }

// AwaitsVerdict reports whether the canaries of a protected update have yet to pass, although they may be all hosts.
func (d *Entry) AwaitsVerdict() bool {
	progress := statusof.DaemonSet(d.Object.Status, daemonset.ConditionProgressing)
	hasCanary := d.HasProtectedCanary() || (d.Doubts.InFirstWave && protect.IsOn(d.Object.Annotations))
	return hasCanary && progress.Reason != reasons.RolloutComplete
}

// FollowHold times the hold by an anomaly that a new status shows, and returns Doubts.StaysHeld.
func (d *Entry) FollowHold(s appsv1.DaemonSetStatus, now time.Time) (staysHeld bool) {
	wave := int(d.Common.Stage.OpenWave())
	isHeld := statusof.DaemonSet(s, daemonset.ConditionBlocked).Reason == reasons.AnomalyHeld
	if !isHeld || wave == 0 || wave > len(d.Waves) {
		d.heldSince = time.Time{}
		return false
	}
	if d.heldSince.IsZero() {
		d.heldSince = now
	}
	end := d.heldSince.Add(anomaly.SoakOf(d.Waves[wave-1].Soak))
	if now.Before(end) {
		d.WakeUpBy(end)
		return false
	}
	return true
}

// DoubtsOf returns the Doubts about the notable statuses.
func (d *Entry) DoubtsOf(statuses []daemonset.Status) (doubts Doubts) {
	lenient := d.Object.Annotations["meta.helm.sh/release-name"] != "" // Helm 3 accepts maxUnavailable pods that are not ready
	for i := range statuses {
		s := &statuses[i]
		fails := s.Stuck || s.Verdict.Halts() || (lenient && !s.Available && (s.Silent == "" || s.Updating))
		if fails && s.Placed && s.HasPod && s.Updated {
			doubts.Failing++
		}
		doubts.ConfigUnobserved = doubts.ConfigUnobserved || d.LacksConfig(s)
	}
	return doubts
}

// LacksConfig reports whether a reachable host may not have acted on the current Secrets and ConfigMaps. That includes an earlier
// generation, because clients see no new generation if only the metadata of the DaemonSet has changed.
func (d *Entry) LacksConfig(s *daemonset.Status) bool {
	now := d.Common.Version()
	return d.Common.Changes > 0 && s.Silent == "" && s.Placed && s.Generation <= int64(now.Generation) && s.Tag != now.Tag
}

// addVerdict corrects the status of the DaemonSet that clients see.
func (d *Entry) addVerdict(shown *appsv1.DaemonSet) {
	s, failed := &shown.Status, revisionmeta.HasFailed(shown)
	if d.Doubts.ConfigUnobserved || (failed && s.DesiredNumberScheduled == 0) {
		s.ObservedGeneration = min(s.ObservedGeneration, shown.Generation-1)
	}
	if s.UpdatedNumberScheduled == s.DesiredNumberScheduled {
		unproven := d.Doubts.Failing
		if d.AwaitsVerdict() {
			unproven = max(unproven, 1)
		}
		s.UpdatedNumberScheduled = max(0, s.UpdatedNumberScheduled-unproven)
	}
	if away := d.Doubts.Away; away.Reason != "" && !failed && s.ObservedGeneration >= shown.Generation {
		s.Conditions = append(s.Conditions, appsv1.DaemonSetCondition{
			Type: failure.ConditionHostsAway, Status: corev1.ConditionTrue, Reason: away.Reason, Message: away.Message,
			LastTransitionTime: metav1.NewTime(d.ChangedAt).Rfc3339Copy(),
		})
	}
	if o := d.Doubts.Outlook; o.Message != "" && s.ObservedGeneration >= shown.Generation {
		s.Conditions = append(s.Conditions, appsv1.DaemonSetCondition{
			Type: failure.ConditionAtRisk, Status: corev1.ConditionTrue, Reason: reasons.PodInTrouble, Message: o.Message,
			LastTransitionTime: metav1.NewTime(o.Since).Rfc3339Copy(),
		})
	}
	blocked := statusof.DaemonSet(*s, daemonset.ConditionBlocked)
	needsUser := d.Doubts.StaysHalted || d.Doubts.StaysHeld
	switch {
	case failed:
		s.UpdatedNumberScheduled = 0
		d.addFailure(shown)
	case blocked.Reason == reasons.RemovalHeld, needsUser && s.ObservedGeneration >= shown.Generation:
		blocked.Type = conditionStalled
		s.Conditions = append(s.Conditions, blocked)
	}
}

// addFailure sets the conditions of a rolled back update. A fault that blocks the rollback itself stays visible.
func (d *Entry) addFailure(shown *appsv1.DaemonSet) {
	failed := "the update"
	if r, err := RevisionNamed(d.Revisions, shown.Annotations[revisionmeta.AnnotationFailed]); err == nil {
		failed = fmt.Sprintf("revision %d", r.Revision)
	}
	advice := "Apply a corrected version"
	if files := revisionmeta.FilesOfChange(shown, d.Revisions); files != "" {
		advice = revisionmeta.CorrectFiles(files)
	}
	if f := d.Failure(); f != nil && f.MayBeHostFault() {
		advice = failure.HostAdvice
	}
	set := func(kind appsv1.DaemonSetConditionType, status corev1.ConditionStatus) {
		c := appsv1.DaemonSetCondition{
			Type: kind, Status: status, Reason: reasons.RolledBack, LastTransitionTime: metav1.NewTime(d.ChangedAt.Truncate(time.Second)),
			Message: failed + " failed and was rolled back. " + advice + ", or accept the restored revision with: " + revisionmeta.AcceptCommand(shown),
		}
		all := shown.Status.Conditions
		switch i := slices.IndexFunc(all, func(o appsv1.DaemonSetCondition) bool { return o.Type == kind }); {
		case i < 0:
			shown.Status.Conditions = append(all, c)
		case kind != daemonset.ConditionBlocked || !isFault(all[i]):
			all[i] = c
		}
	}
	set(daemonset.ConditionProgressing, corev1.ConditionFalse)
	set(daemonset.ConditionBlocked, corev1.ConditionTrue)
	set(conditionStalled, corev1.ConditionTrue)
}

func isFault(blocked appsv1.DaemonSetCondition) bool {
	return blocked.Status == corev1.ConditionTrue && !slices.Contains([]string{reasons.WaveHeld, reasons.Paused, reasons.WindowClosed}, blocked.Reason)
}
