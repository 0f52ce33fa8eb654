// Package revision decides what a write does to the revisions of a DaemonSet. Next is the only writer of their contents and outcomes, and
// of the DaemonSet's marks. It has no clock and changes no state. See "Revisions" in docs/design/rollouts.md.
package revision

import (
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// History is one version of a DaemonSet with its revisions. It is zero if the DaemonSet does not exist.
type History struct {
	DaemonSet *appsv1.DaemonSet
	Revisions []Revision // oldest first; the last is the current revision
	Update    revisionmeta.Update
}

// Revision is a ControllerRevision with its annotations parsed.
//
// Its template never changes. Nor does an ID in Contents, for as long as the object belongs to revisions.
type Revision struct {
	Object *appsv1.ControllerRevision
	// Contents is nil if pods read all ConfigMaps and Secrets as they are now.
	Contents revisionmeta.Contents
	// Erased has the entries whose data is gone. Unknown has those whose content is later than the one that the pods have run with.
	Erased, Unknown sets.Set[string]
	Outcome         string
}

// Content names the data that a ConfigMap or Secret has had.
type Content struct{ Entry, ID string }

// Parse reads a stored DaemonSet. update is nil if none is stored with it.
func Parse(ds *appsv1.DaemonSet, revisions []*appsv1.ControllerRevision, update *revisionmeta.Update) History {
	h := History{DaemonSet: ds, Update: UpdateOf(ds, revisions, update)}
	for _, object := range revisions {
		h.Revisions = append(h.Revisions, parseRevision(object))
	}
	return h
}

func parseRevision(object *appsv1.ControllerRevision) Revision {
	r := Revision{
		Object:  object,
		Erased:  sets.New(revisionmeta.ErasedOf(object)...),
		Unknown: sets.New(revisionmeta.UnknownOf(object)...),
		Outcome: object.Annotations[revisionmeta.AnnotationOutcome],
	}
	if metav1.HasAnnotation(object.ObjectMeta, revisionmeta.AnnotationContents) {
		r.Contents = revisionmeta.ContentsOf(object)
	}
	return r
}

// Objects returns the revisions as they are stored.
func (h History) Objects() []*appsv1.ControllerRevision {
	objects := make([]*appsv1.ControllerRevision, len(h.Revisions))
	for i, r := range h.Revisions {
		objects[i] = r.encode()
	}
	return objects
}

// Current returns the current revision; zero if there is none.
func (h History) Current() Revision {
	if len(h.Revisions) == 0 {
		return Revision{}
	}
	return h.Revisions[len(h.Revisions)-1]
}

// Undone returns the revisions from which the current revision is a step back, so that no maintenance window delays it: all of them if it
// has run on all hosts before. Otherwise they are those that were created after it, unless their outcome is better than its own.
func (h History) Undone() (undone []string) {
	kind := h.Update.Kind
	if kind != revisionmeta.Undo && kind != revisionmeta.Rollback {
		return nil
	}

	to := h.Current()
	isProven := to.Outcome == revisionmeta.OutcomeAvailable
	for _, from := range h.Revisions[:len(h.Revisions)-1] {
		hasFailed := kind == revisionmeta.Rollback && from.Hash() == h.Update.From
		isLater := revisionmeta.OriginalNumber(from.Object) > revisionmeta.OriginalNumber(to.Object)
		isBetter := revisionmeta.IsFailedRevision(h.DaemonSet, to.Object) || from.Outcome == revisionmeta.OutcomeAvailable
		if isProven || hasFailed || (isLater && !isBetter) {
			undone = append(undone, from.Hash())
		}
	}
	return undone
}

// Hash returns the hash that the revision's pods have; "" for the zero Revision.
func (r Revision) Hash() string {
	if r.Object == nil {
		return ""
	}
	return daemonset.RevisionHash(r.Object)
}

// Pinned returns the contents that have a snapshot.
func (r Revision) Pinned() (pinned []Content) {
	for _, entry := range r.Contents.Names() {
		if id := r.Contents[entry]; id != revisionmeta.Absent && !r.Erased.Has(entry) {
			pinned = append(pinned, Content{entry, id})
		}
	}
	return pinned
}

func (r Revision) encode() *appsv1.ControllerRevision {
	object := *r.Object
	object.Annotations = maps.Clone(object.Annotations)
	setAnnotation(&object.ObjectMeta, revisionmeta.AnnotationOutcome, r.Outcome)
	setAnnotation(&object.ObjectMeta, revisionmeta.AnnotationUnknown, strings.Join(sets.List(r.Unknown), ","))

	delete(object.Annotations, revisionmeta.AnnotationContents)
	if r.Contents != nil {
		listed := maps.Clone(r.Contents)
		for entry := range r.Erased {
			listed[entry] = revisionmeta.ErasedPrefix + listed[entry]
		}
		metav1.SetMetaDataAnnotation(&object.ObjectMeta, revisionmeta.AnnotationContents, listed.String())
	}
	return &object
}

// clone returns a copy whose fields and metadata can be changed.
func (r Revision) clone() Revision {
	object := *r.Object
	object.Annotations = maps.Clone(object.Annotations)
	r.Object = &object
	r.Contents = maps.Clone(r.Contents)
	r.Erased = r.Erased.Clone()
	r.Unknown = r.Unknown.Clone()
	return r
}

func (r Revision) hasSameContents(other Revision) bool {
	isListed := (r.Contents == nil) == (other.Contents == nil)
	return isListed && maps.Equal(r.Contents, other.Contents) && r.Erased.Equal(other.Erased)
}

func indexOf(revisions []Revision, hash string) int {
	return slices.IndexFunc(revisions, func(r Revision) bool { return r.Hash() == hash })
}

// setAnnotation sets an annotation, or removes it if the value is empty.
func setAnnotation(meta *metav1.ObjectMeta, key, value string) {
	if value == "" {
		delete(meta.Annotations, key)
		return
	}
	metav1.SetMetaDataAnnotation(meta, key, value)
}
