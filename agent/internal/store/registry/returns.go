package registry

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/wavecheck"
)

// This file handles the writes that give a protected DaemonSet another revision, above all one that it has had before.

// protectSuccession updates ds and history, the results of a write, or refuses the write. stored is the history before it.
func (m *Manager) protectSuccession(ds *appsv1.DaemonSet, stored, history []*appsv1.ControllerRevision, c change) error {
	d, was, now := m.entryOf(ds), specs.CurrentRevision(stored), specs.CurrentRevision(history)
	if d == nil || was == now || c.merge || !protect.IsOn(ds.Annotations) {
		return nil
	}
	if replaced, err := specs.RevisionNamed(history, was); err == nil && d.Tentative(m.Now()) == nil {
		revisionmeta.SetUnproven(replaced, m.keepsDefaults(d) && !m.hasPassedWaves(d))
	}
	if c.undo {
		return nil
	}
	delete(ds.Annotations, daemonset.AnnotationRolledBack) // a later return to that revision would count as the rollback
	former, err := specs.RevisionNamed(stored, now)
	if err != nil {
		return nil // the revision is new
	}
	if c.bound == nil && m.NewDigests(ds, now) == nil && !m.IsVerdictInDoubt(ds) {
		if err := m.checkNotRepeated(d, ds, former, c); err != nil {
			return err
		}
	}
	m.putOnTrial(d, former, history)
	return nil
}

// putOnTrial makes the revision that a write returns to count as new, unless it is the last good revision and the update that replaced it
// is unfinished or has failed. former is that revision before the write, and history is the result of the write.
func (m *Manager) putOnTrial(d *specs.Entry, former *appsv1.ControllerRevision, history []*appsv1.ControllerRevision) {
	last := len(history) - 1
	if last == 0 {
		return
	}
	hasGoodSuccessor := slices.ContainsFunc(history[:last], func(r *appsv1.ControllerRevision) bool {
		return r.Revision > former.Revision && revisionmeta.WasAvailable(r)
	})
	isUnfinished := m.keepsDefaults(d) || d.HasProtectedCanary() // the canary may be the only host
	hasEnded := !isUnfinished && !revisionmeta.IsFailedRevision(d.Object, history[last-1])
	if !hasGoodSuccessor && !hasEnded {
		return
	}
	current := history[last].DeepCopy()
	current.CreationTimestamp = metav1.Time{} // a step back in time would count as an undo, which ignores the window
	if revisionmeta.WasAvailable(current) {
		delete(current.Annotations, revisionmeta.AnnotationOutcome)
	}
	history[last] = current
}

// checkNotRepeated refuses the revision whose failure the DaemonSet still reports, if it took a pod down and nothing else has changed.
func (m *Manager) checkNotRepeated(d *specs.Entry, ds *appsv1.DaemonSet, current *appsv1.ControllerRevision, c change) error {
	was := d.Object
	f, stored := d.Failures.Of(daemonset.RevisionHash(current))
	if !stored || was.Annotations[revisionmeta.AnnotationFailed] != f.RevisionHash || !f.TookPodDown() || !sameSettings(was, ds) {
		return nil
	}
	snapshots := revisionmeta.ContentsOf(current)
	for _, ref := range slices.Concat(manifest.ConfigRefs(ds), manifest.NeededAccounts(ds), manifest.NeededClasses(ds)) {
		if _, listed := snapshots[revisionmeta.EntryOf(ref.Kind, ref.Name)]; listed && objects.ConfigKinds[ref.Kind] {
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
