package report

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/statusof"
)

// RolloutError returns why waiting for a rollout is pointless, with the stored cause: the update was rolled back, has halted, or is a
// retry that the window holds.
func RolloutError(ds *appsv1.DaemonSet) error {
	err, failed := verdictError(ds), ConditionOf(ds, failure.ConditionFailed)
	if reason, message := BlockedReason(ds); reason == reasons.WindowClosed && failed.Reason == reasons.Retrying {
		return fmt.Errorf("daemon set %q: %s: %s", ds.Name, failed.Message, message)
	}
	if err != nil && failed.Message != "" {
		return fmt.Errorf("%w\nCause: %s", err, failed.Message)
	}
	return err
}

func verdictError(ds *appsv1.DaemonSet) error {
	if isRolledBack(ds) {
		return fmt.Errorf("daemon set %q: %s", ds.Name, ConditionOf(ds, daemonset.ConditionProgressing).Message)
	}
	switch reason, message := BlockedReason(ds); reason {
	case reasons.HostStuck:
		if _, failsEarly := daemonset.MaxRestarts(ds); failsEarly { // the deadline may be minutes away
			return fmt.Errorf("the rollout of daemon set %q has %s", ds.Name, message)
		}
		return fmt.Errorf("daemon set %q exceeded its progress deadline: %s", ds.Name, message)
	case reasons.WaveStuck, reasons.CheckFailed, reasons.RemovalHeld:
		return fmt.Errorf("the rollout of daemon set %q is blocked: %s", ds.Name, message)
	case reasons.AnomalyHeld:
		if IsStalled(ds) { // the hold has outlasted a further soak time
			return fmt.Errorf("the rollout of daemon set %q is still blocked: %s", ds.Name, message)
		}
	}
	return nil
}

// IsHalted reports whether a failure has halted the update to the current generation. A rollback may follow, unless it IsStalled.
func IsHalted(ds *appsv1.DaemonSet) bool {
	return ds.Status.ObservedGeneration >= ds.Generation && statusof.IsHalted(ds.Status)
}

// IsStalled reports whether an update has failed, and picket takes no further step.
func IsStalled(ds *appsv1.DaemonSet) bool {
	return ConditionOf(ds, reasons.Stalled).Status == corev1.ConditionTrue
}

func isRolledBack(ds *appsv1.DaemonSet) bool {
	return ConditionOf(ds, daemonset.ConditionProgressing).Reason == reasons.RolledBack
}

// BlockedReason returns why a rollout is blocked; "" if it is not, or if some hosts have not observed the current generation.
func BlockedReason(ds *appsv1.DaemonSet) (reason, message string) {
	blocked := ConditionOf(ds, daemonset.ConditionBlocked)
	if ds.Status.ObservedGeneration < ds.Generation || blocked.Status != corev1.ConditionTrue {
		return "", ""
	}
	return blocked.Reason, blocked.Message
}

// OutdatedConfig returns the problem of a daemon set that runs earlier contents of its ConfigMaps, if it does.
func OutdatedConfig(ds *appsv1.DaemonSet) (Problem, bool) {
	c, orSecret := ConditionOf(ds, reasons.ConfigOutdated), ""
	if protect.IsOn(ds.Annotations) {
		orSecret = " or Secret"
	}
	p := Problem{
		DaemonSet: ds.Namespace + "/" + ds.Name, Reason: reasons.ConfigOutdated, Message: c.Message, Since: timeOrNil(c.LastTransitionTime),
		Command: "picket rollout restart ds/" + ds.Name + NamespaceFlag(ds.Namespace) + "  # only if the cause was temporary; otherwise, correct the ConfigMap" + orSecret,
	}
	if c.Reason == reasons.ConfigMapDeleted || c.Reason == reasons.ContentsNotRestored {
		p.Command = "picket apply -f FILE  # the manifest of the ConfigMap" + orSecret
	} else {
		p.Consequence = revisionmeta.HasFailed(ds) // the rollback has the same cause and the same fix
	}
	return p, c.Status == corev1.ConditionTrue
}

// IsDoneWhereReachable reports whether only hosts lack an update that are off for another reason. A host that has had the new pod counts
// as such only if wasAwayBefore: the caller has not seen it fail during the update.
func IsDoneWhereReachable(ds *appsv1.DaemonSet, wasAwayBefore bool) bool {
	// Pods with a fallback image do not run the change.
	if ConditionOf(ds, daemonset.ConditionImages).Reason == reasons.FallbackImage {
		return false
	}
	reason := ConditionOf(ds, failure.ConditionHostsAway).Reason
	return reason == reasons.WillCatchUp || (reason == reasons.LostAfterUpdate && wasAwayBefore)
}
