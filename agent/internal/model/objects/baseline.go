package objects

import (
	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/overrides"
)

// Baseline returns the object that manifest.Validate compares a write with. That is old, which is nil for a new object, unless the write
// returns to overrides beyond the limit that an earlier release has stored: in a revision, or in a DaemonSet that has just been deleted.
// It is safe for concurrent use.
func Baseline(store *cluster.Store, object, old manifest.Object) manifest.Object {
	ds, ok := object.(*appsv1.DaemonSet)
	if !ok || !overrides.IsCostly(&ds.Spec.Template) {
		return old
	}
	stored, _ := store.Get(Key(manifest.RefOf(ds)))
	if stored.Deleted {
		versions := store.Ancestors(stored)
		if len(versions) == 0 {
			return old
		}
		stored = versions[len(versions)-1]
	}
	_, body, err := Read(stored)
	if err != nil {
		return old
	}
	for _, r := range body.Revisions {
		template, err := daemonset.Template(r)
		if err != nil {
			continue
		}
		manifest.DefaultTemplate(template)
		if overrides.SameVariants(template, &ds.Spec.Template) {
			baseline := *ds
			if was, exists := old.(*appsv1.DaemonSet); exists {
				baseline = *was
			}
			baseline.Spec.Template = *template
			return &baseline
		}
	}
	return old
}
