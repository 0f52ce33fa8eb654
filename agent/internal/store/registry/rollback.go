package registry

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/revision"
	"github.com/picketd/picket/internal/spec/restored"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file writes a rollback, and handles one that has not helped.

// RollBack stores the last good revision with its contents, and returns that update. No quota prevents it. The error is a revision.Refusal
// if no revision is left to restore.
func (m *Manager) RollBack(d *specs.Entry) (revisionmeta.Update, error) {
	w, err := m.prepare(change{author: restored.ByRollback, object: d.Object, intent: revision.Rollback})
	if err != nil {
		return revisionmeta.Update{}, err
	}
	_, b, err := m.Written.Peek(w)
	if err != nil {
		return revisionmeta.Update{}, err
	}
	return *b.Update, m.commitWithSnapshots([]cluster.Write{w})
}

// ReturnToFailed stores the revision that a rollback has replaced, with its contents. Concurrent returns differ at most in their
// protect.Placement, which a merge combines.
func (m *Manager) ReturnToFailed(d *specs.Entry) error {
	w, err := m.prepare(change{author: restored.ByRollback, object: d.Object, intent: revision.Return})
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
