// Package filemerge merges an object of a manifest file into the fleet's object. Doors write the result, and a plan shows it.
package filemerge

import (
	appsv1 "k8s.io/api/apps/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/restored"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// AuthorPrefix precedes the path of a file that is the author of a write, and the manager of its fields.
const AuthorPrefix = "file:"

// Apply is manifest.Apply, but also takes over the fields that a rollback or an undo has restored. It ignores the annotations of the
// server in a file that was exported.
func Apply(current, object manifest.Object, author string) (merged manifest.Object, changed bool, err error) {
	was, exists := current.(*appsv1.DaemonSet)
	if exists && restored.IsPending(was) {
		adopted := was.DeepCopy()
		if err := restored.Adopt(adopted, restored.LastApplied(object.(*appsv1.DaemonSet)), author); err != nil {
			return nil, false, err
		}
		current, changed = adopted, true
	}
	merged, differs, err := manifest.Apply(current, object)
	if ds, ok := merged.(*appsv1.DaemonSet); ok {
		delete(ds.Annotations, revisionmeta.AnnotationFailed)
		delete(ds.Annotations, revisionmeta.AnnotationSkipped)
		protect.SetCopy(&ds.ObjectMeta, "")
		if exists {
			protect.SetCopy(&ds.ObjectMeta, was.Annotations[protect.AnnotationCopy])
			revisionmeta.SetFingerprint(&ds.Spec.Template, revisionmeta.Fingerprint(&was.Spec.Template))
			differs = differs && !apiequality.Semantic.DeepEqual(was, ds)
		}
	}
	return merged, changed || differs, err
}
