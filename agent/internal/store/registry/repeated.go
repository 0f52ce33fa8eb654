package registry

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/revision"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/wavecheck"
)

// This file refuses a change of a protected DaemonSet that has failed before.

// checkNotRepeated refuses the revision whose failure the DaemonSet still reports, if it took a pod down and nothing else has changed.
func (m *Manager) checkNotRepeated(before revision.History, next revision.Result, c change) error {
	ds, current := next.DaemonSet, next.Current()
	d := m.entryOf(ds)
	isWrittenAgain := c.intent == revision.Apply && !next.IsNewRevision && current.Hash() != before.Current().Hash()
	if d == nil || !isWrittenAgain || !protect.IsOn(ds.Annotations) {
		return nil
	}
	if m.NewDigests(ds, current.Hash()) != nil || m.IsVerdictInDoubt(ds) {
		return nil
	}

	was := d.Object
	f, stored := d.Failures.Of(current.Hash())
	if !stored || was.Annotations[revisionmeta.AnnotationFailed] != f.RevisionHash || !f.TookPodDown() || !sameSettings(was, ds) {
		return nil
	}
	for _, ref := range slices.Concat(manifest.ConfigRefs(ds), manifest.NeededAccounts(ds), manifest.NeededClasses(ds)) {
		if _, listed := current.Contents[revisionmeta.EntryOf(ref.Kind, ref.Name)]; listed && objects.ConfigKinds[ref.Kind] {
			continue // its content is a part of the revision
		}
		if o, _ := m.Store.Get(objects.Key(ref)); o.Time.After(f.At) || m.transaction(c.after).Changes(ref) {
			return nil
		}
	}
	return apierrors.NewInvalid(appsv1.SchemeGroupVersion.WithKind(manifest.KindDaemonSet).GroupKind(), ds.Name, field.ErrorList{field.Forbidden(
		field.NewPath("spec", "template"),
		fmt.Sprintf("this template has failed with the same configuration and settings: %s. Correct it, or its ConfigMaps or Secrets first. "+
			"To try it again anyway, first run: %s", f, revisionmeta.AcceptCommand(was)),
	)})
}

// sameSettings reports whether two versions of a DaemonSet judge a revision alike.
func sameSettings(a, b *appsv1.DaemonSet) bool {
	return a.Spec.MinReadySeconds == b.Spec.MinReadySeconds && !slices.ContainsFunc(append(protect.Keys(), wavecheck.Annotation), func(key string) bool {
		return protect.Get(a.Annotations, key) != protect.Get(b.Annotations, key)
	})
}
