package revisionmeta

import (
	"fmt"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
)

// These annotations of a ControllerRevision say where it comes from.
const (
	// AnnotationFirstNumber has the number with which a revision was created. A revision gets a new number when it is restored.
	AnnotationFirstNumber = "picket.io/first-revision"
	// AnnotationFiles lists the manifest files that last made the revision current, as text for users.
	AnnotationFiles = "picket.io/files"
)

// FirstNumber returns the number with which a restored revision was created.
func FirstNumber(r *appsv1.ControllerRevision) (number int64, ok bool) {
	number, err := strconv.ParseInt(r.Annotations[AnnotationFirstNumber], 10, 64)
	return number, err == nil
}

// OriginalNumber returns the number with which a revision was created, whether or not it has been restored since.
func OriginalNumber(r *appsv1.ControllerRevision) int64 {
	if first, ok := FirstNumber(r); ok {
		return first
	}
	return r.Revision
}

// DescribeRestored returns a text such as "the restored revision 1 (now numbered 3)".
func DescribeRestored(r *appsv1.ControllerRevision) string {
	if first, ok := FirstNumber(r); ok {
		return fmt.Sprintf("the restored revision %d (now numbered %d)", first, r.Revision)
	}
	return fmt.Sprintf("the restored revision (now numbered %d)", r.Revision)
}

func withHash(history []*appsv1.ControllerRevision, hash string) *appsv1.ControllerRevision {
	for _, r := range history {
		if r.Labels[appsv1.ControllerRevisionHashLabelKey] == hash {
			return r
		}
	}
	return nil
}

// Title returns the number of a revision beside its hash, such as "2 (5c8d7b9f6)"; only the hash if it is not in the history.
func Title(history []*appsv1.ControllerRevision, hash string) string {
	if r := withHash(history, hash); r != nil {
		return fmt.Sprintf("%d (%s)", r.Revision, hash)
	}
	return hash
}

// FilesOfChange returns the manifest files of the user's last change: those of the revision that was rolled back, or else of the current
// revision. It returns "" if no file has made that change.
func FilesOfChange(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision) string {
	if failed := withHash(history, ds.Annotations[AnnotationFailed]); failed != nil {
		return failed.Annotations[AnnotationFiles]
	}
	if len(history) == 0 {
		return ""
	}
	return history[len(history)-1].Annotations[AnnotationFiles]
}

// CorrectFiles returns the advice for a mistake in manifest files, in place of a command: the next push would undo a command.
func CorrectFiles(files string) string {
	return "Correct the source of " + files + ", and push it again"
}
