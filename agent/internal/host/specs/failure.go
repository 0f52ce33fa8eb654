package specs

import (
	"cmp"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file decides for how long users see a stored failure.

// Inquiry is a door's request to a failed host for the cause.
type Inquiry struct {
	Failure failure.Failure // with the host's answer, once it has arrived
	Running bool
}

// LoadFailures reads the stored failures of a DaemonSet. It ignores those of a deleted DaemonSet with the same name.
func (m *Manager) LoadFailures(name types.NamespacedName, d *Entry) (err error) {
	d.Failures = nil
	o, stored := m.Store.Get(objects.FailuresKey(name))
	ds, _ := m.Store.Get(objects.WorkloadKey(name))
	if stored && !objects.ImagesAreOlder(o.Version, ds.Birth) {
		d.Failures, err = objects.ReadFailures(o)
	}
	return err
}

// ApplyFailures publishes a DaemonSet again after its stored failures have changed.
func (m *Manager) ApplyFailures(name types.NamespacedName) error {
	d, ok := m.Entries[name]
	if !ok || d.Object == nil {
		return nil // they are loaded with the DaemonSet
	}
	err := m.LoadFailures(name, d)
	m.PublishRevisions(d)
	m.PublishDaemonSet(d)
	return err
}

// publishFailure adds the failure to the DaemonSet that clients see, and to its history. Both depend on the DaemonSet's status.
func (m *Manager) publishFailure(d *Entry, shown *appsv1.DaemonSet) {
	f := d.Failure()
	if standing := f != nil; standing != d.failureShown {
		d.failureShown = standing
		m.PublishRevisions(d)
		d.MarkDirty() // a retry may have passed
	}
	if f == nil {
		return
	}
	message := f.String()
	if d.Update.Kind == revisionmeta.Return {
		message += "; " + failure.ReturnMessage
	} else if f.State == reasons.Retrying {
		message += ". It was applied again, and no canary has passed yet"
	}
	shown.Status.Conditions = append(shown.Status.Conditions, appsv1.DaemonSetCondition{
		Type: failure.ConditionFailed, Status: corev1.ConditionTrue, Reason: f.State, Message: message, LastTransitionTime: metav1.NewTime(f.At).Rfc3339Copy(),
	})
}

// Failure returns the failure that has been neither corrected nor accepted; nil if there is none.
func (d *Entry) Failure() *failure.Failure {
	f, found := d.Failures.Of(cmp.Or(d.Object.Annotations[revisionmeta.AnnotationFailed], CurrentRevision(d.Revisions)))
	if !found {
		return nil
	}

	hasFailedAgain := f.Again && f.Revision == d.Revisions[len(d.Revisions)-1].Revision
	isOfThisAttempt := hasFailedAgain || !d.IsRetry()
	switch {
	case revisionmeta.HasFailed(d.Object):
		f.State = reasons.RolledBack
	case isOfThisAttempt && d.Judgment.Current.State == verdict.Halted:
		f.State = reasons.Halted
	case d.IsRetry() && !d.HasRetryPassed():
		f.State = reasons.Retrying
	default:
		return nil
	}
	return &f
}

// BothFail returns the reason of failure.ConditionBothFail; "" if the DaemonSet lacks that condition.
func (d *Entry) BothFail() string { return failure.BothFail(d.Object.Status) }

// IsRetry reports whether the current revision has failed in an earlier attempt, and has not run on all hosts since then.
func (d *Entry) IsRetry() bool {
	f, found := d.Failures.Of(CurrentRevision(d.Revisions))
	if !found {
		return false
	}
	current := d.Revisions[len(d.Revisions)-1]
	return (f.Revision < current.Revision || f.Again) && !revisionmeta.WasAvailable(current)
}

// HasRetryPassed reports whether the first wave of a retry has ended, or the whole update. A door then removes the failure.
func (d *Entry) HasRetryPassed() bool {
	observed := d.Object.Status.ObservedGeneration >= d.Object.Generation // otherwise the status and the stage may be of the rollback
	passed := d.Common.Stage.HasEnded(1) || d.Judgment.Current.IsComplete()
	return observed && passed && d.IsRetry()
}

// describeFailed returns why a revision has failed; "" if it has not, or has recovered.
func (d *Entry) describeFailed(r *appsv1.ControllerRevision) string {
	hash := daemonset.RevisionHash(r)
	f, failed := d.Failures.Of(hash)
	if hash == CurrentRevision(d.Revisions) {
		failed = failed && !revisionmeta.HasFailed(d.Object) && d.Failure() != nil
	} else {
		failed = failed && revisionmeta.IsFailedRevision(d.Object, r)
	}
	if !failed {
		return ""
	}
	return f.String()
}
