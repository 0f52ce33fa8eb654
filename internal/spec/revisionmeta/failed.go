package revisionmeta

import (
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ReasonRolledBack is the rollout state, and the reason in the conditions, of a DaemonSet that has AnnotationFailed.
const ReasonRolledBack = "RolledBack"

// HasFailed reports whether the last update of a DaemonSet was rolled back, and no user has dealt with that yet.
func HasFailed(ds *appsv1.DaemonSet) bool {
	return metav1.HasAnnotation(ds.ObjectMeta, AnnotationFailed)
}

// AcceptCommand returns the command that accepts the revision that a rollback has restored.
func AcceptCommand(ds *appsv1.DaemonSet) string {
	command := "picket annotate ds/" + ds.Name + " " + AnnotationFailed + "-"
	if ds.Namespace != metav1.NamespaceDefault {
		command += " -n " + ds.Namespace
	}
	return command
}

// annotationOutcome is daemonset.AnnotationOutcome; that package imports this one.
const annotationOutcome = "picket.io/outcome"

// IsFailedRevision reports whether an earlier revision of a DaemonSet is known to have failed.
func IsFailedRevision(ds *appsv1.DaemonSet, r *appsv1.ControllerRevision) bool {
	return r.Annotations[annotationOutcome] == "Failed" || HasFailed(ds) && ds.Annotations[AnnotationFailed] == r.Labels[appsv1.ControllerRevisionHashLabelKey]
}

// WasAvailable reports whether a revision was available on all hosts when another one replaced it.
func WasAvailable(r *appsv1.ControllerRevision) bool {
	return r.Annotations[annotationOutcome] == "Available"
}

// outcomeUnproven is the outcome of a protected DaemonSet's revision that was replaced before its last wave.
const outcomeUnproven = "Unproven"

// IsUnproven reports whether a revision was replaced before its last wave.
func IsUnproven(r *appsv1.ControllerRevision) bool {
	return r.Annotations[annotationOutcome] == outcomeUnproven
}

// SetUnproven sets the result of IsUnproven, unless the revision has another outcome.
func SetUnproven(r *appsv1.ControllerRevision, unproven bool) {
	switch {
	case unproven && r.Annotations[annotationOutcome] == "":
		metav1.SetMetaDataAnnotation(&r.ObjectMeta, annotationOutcome, outcomeUnproven)
	case !unproven && IsUnproven(r):
		delete(r.Annotations, annotationOutcome)
	}
}

// MarkAvailable makes WasAvailable true.
func MarkAvailable(r *appsv1.ControllerRevision) {
	metav1.SetMetaDataAnnotation(&r.ObjectMeta, annotationOutcome, "Available")
}

// UndoTarget returns the revision to recommend for an undo: the newest earlier revision that was available on all hosts, else the newest
// that has not failed, if possible not an unproven one, else nil. history is sorted, and ends with the current revision.
func UndoTarget(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision) (to *appsv1.ControllerRevision) {
	for _, r := range history[:max(0, len(history)-1)] {
		if !IsFailedRevision(ds, r) && (to == nil || WasAvailable(r) || !WasAvailable(to) && (!IsUnproven(r) || IsUnproven(to))) {
			to = r
		}
	}
	return to
}
