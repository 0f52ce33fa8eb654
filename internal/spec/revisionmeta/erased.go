package revisionmeta

import (
	"maps"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ErasedPrefix precedes the ID of an erased content in AnnotationContents. Hosts delete a snapshot when no DaemonSet lists its plain ID.
const ErasedPrefix = "erased:"

// KeepDeleted is how long revisions keep the contents of a Secret that was deleted while the pod template used it.
const KeepDeleted = 10 * time.Minute

// IsWithdrawal reports whether the grace period of a Secret's deletion asks to erase its contents at once.
func IsWithdrawal(graceSeconds *int64) bool {
	return graceSeconds != nil && *graceSeconds < int64(KeepDeleted/time.Second)
}

// State is what a revision has of one ConfigMap or Secret.
type State int

// These are the states. A content only moves from Live to Pinned or Missing, and between Pinned and Erased.
const (
	Live    State = iota // the revision does not list the object, so pods read it as it is now
	Pinned               // pods read a snapshot
	Missing              // the object is optional, and does not exist for this revision
	Erased               // the snapshot is gone: a running pod keeps its files, and a new pod reads the object as it is now
)

// StateOf returns the state of an entry in a revision or a pod, and the ID of its content.
func StateOf(o metav1.Object, entry string) (state State, id string) {
	id, isListed := ContentsOf(o)[entry]
	switch {
	case slices.Contains(ErasedOf(o), entry):
		return Erased, id
	case !isListed:
		return Live, id
	case id == Absent:
		return Missing, id
	}
	return Pinned, id
}

// PinnedOf returns the contents of a revision or a pod that have a snapshot.
func PinnedOf(o metav1.Object) Contents {
	pinned := ContentsOf(o)
	erased := ErasedOf(o)
	maps.DeleteFunc(pinned, func(entry, id string) bool { return id == Absent || slices.Contains(erased, entry) })
	return pinned
}

// ErasedOf returns the entries whose contents are erased.
func ErasedOf(o metav1.Object) (entries []string) {
	for item := range strings.SplitSeq(o.GetAnnotations()[AnnotationContents], ",") {
		entry, id, _ := strings.Cut(item, "=")
		if strings.HasPrefix(id, ErasedPrefix) {
			entries = append(entries, entry)
		}
	}

	// Up to level 12, an erased Secret has lost its ID, and is listed as unknown.
	for _, entry := range namesIn(o, AnnotationUnknown) {
		if IsSecret(entry) && ContentsOf(o)[entry] == Absent {
			entries = append(entries, entry)
		}
	}
	return entries
}

// UnknownOf returns the entries of AnnotationUnknown that are not erased.
func UnknownOf(o metav1.Object) []string {
	erased := ErasedOf(o)
	return slices.DeleteFunc(namesIn(o, AnnotationUnknown), func(entry string) bool { return slices.Contains(erased, entry) })
}

func namesIn(o metav1.Object, annotation string) []string {
	return strings.FieldsFunc(o.GetAnnotations()[annotation], func(r rune) bool { return r == ',' })
}

// ContentsOnReturn returns the contents that an undo or a rollback to target gives the pods. An erased content is replaced with that of the
// newest later revision that was available on all hosts, because a return has no canary. If there is no such revision, it is replaced with
// that of the current revision, and usesCurrent is set. history is sorted, and ends with the current revision.
func ContentsOnReturn(history []*appsv1.ControllerRevision, target *appsv1.ControllerRevision) (contents Contents, usesCurrent bool) {
	contents = ContentsOf(target)
	current := history[len(history)-1]
	for _, entry := range ErasedOf(target) {
		source := current
		for _, r := range history {
			if r.Revision > target.Revision && WasAvailable(r) && PinnedOf(r)[entry] != Absent {
				source = r
			}
		}

		id, isListed := ContentsOf(source)[entry]
		if isListed && id != contents[entry] {
			contents[entry] = id
			usesCurrent = usesCurrent || !WasAvailable(source)
		}
	}
	return contents, usesCurrent
}
