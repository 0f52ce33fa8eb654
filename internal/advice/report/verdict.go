package report

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// RolloutError returns the error with which a wait for a rollout ends; nil unless the verdict is final or needs the user.
func RolloutError(ds *appsv1.DaemonSet) error {
	if !verdict.Of(ds).Fails() {
		return nil
	}
	return DescribeFailure(ds)
}

// DescribeFailure returns why an update has failed or needs the user, with the stored cause.
func DescribeFailure(ds *appsv1.DaemonSet) error {
	v := verdict.Of(ds)
	blocked := ConditionOf(ds, daemonset.ConditionBlocked).Message
	cause := ConditionOf(ds, failure.ConditionFailed).Message
	_, failsEarly := daemonset.MaxRestarts(ds) // the deadline may be minutes away

	var err error
	switch {
	case v.State == verdict.WaitingForWindow:
		return fmt.Errorf("daemon set %q: %s: %s", ds.Name, cause, blocked)
	case v.State == verdict.RolledBack:
		err = fmt.Errorf("daemon set %q: %s", ds.Name, ConditionOf(ds, daemonset.ConditionProgressing).Message)
	case v.Reason == reasons.HostStuck && failsEarly:
		err = fmt.Errorf("the rollout of daemon set %q has %s", ds.Name, blocked)
	case v.Reason == reasons.HostStuck:
		err = fmt.Errorf("daemon set %q exceeded its progress deadline: %s", ds.Name, blocked)
	case v.Reason == reasons.AnomalyHeld:
		err = fmt.Errorf("the rollout of daemon set %q is still blocked: %s", ds.Name, blocked)
	default:
		err = fmt.Errorf("the rollout of daemon set %q is blocked: %s", ds.Name, blocked)
	}

	if cause != "" {
		return fmt.Errorf("%w\nCause: %s", err, cause)
	}
	return err
}

// IsHalted reports whether a failure has halted the update to the current generation. A rollback may follow, unless it IsStalled.
func IsHalted(ds *appsv1.DaemonSet) bool { return verdict.Of(ds).State == verdict.Halted }

// IsStalled reports whether an update has failed or stays held, and picket takes no further step.
func IsStalled(ds *appsv1.DaemonSet) bool { return verdict.Of(ds).IsStalled() }

// OutdatedConfig returns the problem of a daemon set that runs earlier contents of its ConfigMaps, if it does.
func OutdatedConfig(ds *appsv1.DaemonSet) (Problem, bool) {
	c := ConditionOf(ds, reasons.ConfigOutdated)
	p := Problem{
		DaemonSet: ds.Namespace + "/" + ds.Name, Reason: reasons.ConfigOutdated, Message: c.Message, Since: timeOrNil(c.LastTransitionTime),
		Command: "picket rollout restart ds/" + ds.Name + NamespaceFlag(ds.Namespace) + "  # only if the cause was temporary; otherwise, correct the contents",
	}
	switch c.Reason {
	case reasons.SecretDeleted:
		p.Command = "picket apply -f FILE  # the manifest of the Secret"
	case reasons.ConfigMapDeleted, reasons.ContentsNotRestored:
		p.Command = "picket apply -f FILE  # the manifest with the contents that the pods need"
	default:
		p.Consequence = revisionmeta.HasFailed(ds) // the rollback has the same cause and the same fix
	}
	return p, c.Status == corev1.ConditionTrue
}

// IsDoneWhereReachable reports whether only hosts lack an update that are off for another reason. A host that has had the new pod counts
// as such only if wasAwayBefore: the caller has not seen it fail during the update.
func IsDoneWhereReachable(ds *appsv1.DaemonSet, wasAwayBefore bool) bool {
	v := verdict.Of(ds)
	return v.State == verdict.Complete && (v.Away == reasons.WillCatchUp || (v.Away == reasons.LostAfterUpdate && wasAwayBefore))
}

// addExpiringCertificate adds the problem of a certificate whose replacement has not reached all pods.
func (s *Status) addExpiringCertificate(ds *appsv1.DaemonSet) {
	if c := ConditionOf(ds, reasons.CertificateInUseExpires); c.Message != "" {
		s.add(Problem{
			DaemonSet: ds.Namespace + "/" + ds.Name, Reason: c.Reason, Message: c.Message, Since: timeOrNil(c.LastTransitionTime), Final: true,
			Command: whyCommand(ds) + "  # shows how to continue or correct the update",
		})
	}
}
