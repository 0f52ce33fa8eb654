package revisionmeta

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// HasFailed reports whether the last update of a DaemonSet was rolled back, and no user has dealt with that yet.
func HasFailed(ds *appsv1.DaemonSet) bool {
	return metav1.HasAnnotation(ds.ObjectMeta, AnnotationFailed)
}

// AcceptCommand returns the command that accepts the revision that a rollback has restored.
func AcceptCommand(ds *appsv1.DaemonSet) string {
	command := "picket rollout accept ds/" + ds.Name
	if ds.Namespace != metav1.NamespaceDefault {
		command += " -n " + ds.Namespace
	}
	return command
}

// AnnotationOutcome is on revisions: whether the revision was available or had failed when another one replaced it.
const AnnotationOutcome = "picket.io/outcome"

// These are the values of AnnotationOutcome.
const (
	OutcomeAvailable = "Available" // on all hosts
	OutcomeFailed    = "Failed"    // on some host, by the deadline or while it was watched
	// OutcomeProvisional: the current revision was available on all hosts at a write that did not replace it. It can still fail late.
	OutcomeProvisional = "Provisional"
	OutcomeUnproven    = "Unproven" // the revision of a protected DaemonSet was replaced before its last wave
)

// IsFailedRevision reports whether an earlier revision of a DaemonSet is known to have failed.
func IsFailedRevision(ds *appsv1.DaemonSet, r *appsv1.ControllerRevision) bool {
	return r.Annotations[AnnotationOutcome] == OutcomeFailed || (HasFailed(ds) && ds.Annotations[AnnotationFailed] == r.Labels[appsv1.ControllerRevisionHashLabelKey])
}

// WasAvailable reports whether a revision was available on all hosts when another one replaced it.
func WasAvailable(r *appsv1.ControllerRevision) bool {
	return r.Annotations[AnnotationOutcome] == OutcomeAvailable
}

// LastGood returns the newest earlier revision that was available on all hosts, else the newest that has not failed, if possible not an
// unproven one, else nil. history is sorted, and ends with the current revision.
func LastGood(history []*appsv1.ControllerRevision) (good *appsv1.ControllerRevision) {
	best := 1
	for _, r := range history[:max(0, len(history)-1)] {
		if rank := rankOf(r); rank >= best {
			good, best = r, rank
		}
	}
	return good
}

func rankOf(r *appsv1.ControllerRevision) int {
	switch r.Annotations[AnnotationOutcome] {
	case OutcomeFailed:
		return 0
	case OutcomeUnproven:
		return 1
	case OutcomeAvailable:
		return 3
	}
	return 2
}

// UndoTarget is LastGood without the revision whose rollback the DaemonSet reports, even if that has no outcome.
func UndoTarget(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision) *appsv1.ControllerRevision {
	return LastGood(slices.DeleteFunc(slices.Clone(history), func(r *appsv1.ControllerRevision) bool {
		return r != history[len(history)-1] && IsFailedRevision(ds, r)
	}))
}

// Skips reports whether a rollback or an undo has given the current revision another content than an entry of Contents has.
func Skips(ds *appsv1.DaemonSet, current *appsv1.ControllerRevision, entry string) bool {
	return slices.Contains(ParseContents(ds.Annotations[AnnotationSkipped]).Differing(ContentsOf(current)), entry)
}
