package registry

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/restored"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file handles a rollback that has not helped.

// ReturnToFailed stores the revision that a rollback has replaced, with its contents. Concurrent returns differ at most in their
// protect.Placement, which a merge combines.
func (m *Manager) ReturnToFailed(d *specs.Entry) error {
	failed, err := specs.RevisionNamed(d.Revisions, d.Object.Annotations[revisionmeta.AnnotationFailed])
	if err != nil {
		return err
	}
	template, err := daemonset.Template(failed)
	if err != nil {
		return err
	}
	ds := d.Object.DeepCopy()
	ds.Spec.Template = *template
	delete(ds.Annotations, revisionmeta.AnnotationFailed)
	delete(ds.Annotations, daemonset.AnnotationRolledBack)
	api.Manage(d.Object, ds, restored.ByRollback)
	w, err := m.prepare(change{author: restored.ByRollback, object: ds, undo: true, returns: true})
	if err != nil {
		return err
	}
	return m.commitWithSnapshots([]cluster.Write{w})
}

// IsVerdictInDoubt reports whether the restored revision fails too, or has done so in its watch.
func (m *Manager) IsVerdictInDoubt(ds *appsv1.DaemonSet) bool {
	d := m.entryOf(ds)
	if d == nil || !revisionmeta.HasFailed(d.Object) {
		return false
	}
	return d.BothFail() != "" || slices.ContainsFunc(m.progress.StatusesOf(d), func(s daemonset.Status) bool { return s.Trial.Health.Has(trial.RestoredFailed) })
}

// Skips reports whether a DaemonSet runs with an earlier content of an object, because of a rollback or an undo.
func (m *Manager) Skips(ds *appsv1.DaemonSet, ref manifest.Ref) bool {
	d := m.entryOf(ds)
	if d == nil || len(d.Revisions) == 0 || !objects.ConfigKinds[ref.Kind] {
		return false
	}
	return ref.Namespace == ds.Namespace && revisionmeta.Skips(d.Object, d.Revisions[len(d.Revisions)-1], revisionmeta.EntryOf(ref.Kind, ref.Name))
}

func (c change) isRollback() bool { return c.author == restored.ByRollback && c.undo && !c.returns }
