package registry

import (
	"cmp"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/internal/configs"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file ends the life of the snapshots of Secrets. Hosts delete a snapshot when no revision lists it.

// updateEnd is since when this door has seen that all hosts run a revision.
type updateEnd struct {
	revision string
	since    time.Time
}

// dropOldSecrets returns the write that takes earlier contents of Secrets from the revisions that no longer need them. waits is set if
// any revision has such contents.
func (m *Manager) dropOldSecrets(d *specs.Entry) (_ []cluster.Write, waits bool, _ error) {
	ds, earlier, current := d.Object, d.Revisions[:max(0, len(d.Revisions)-1)], configs.Current(d.Revisions)
	if !slices.ContainsFunc(earlier, func(r *appsv1.ControllerRevision) bool { return len(configs.OldSecrets(m.Store, ds, r, current)) > 0 }) {
		return nil, false, nil
	}
	needed, good := append(m.progress.RevisionsOf(nameOf(ds)), ds.Annotations[revisionmeta.AnnotationFailed]), current
	target := revisionmeta.UndoTarget(ds, d.Revisions)
	mayReturn := target != nil && !m.isWatchOver(d) && !revisionmeta.HasFailed(ds)
	switch {
	case mayReturn && needsPresentSecrets(ds, target, needed):
		good = revisionmeta.ContentsOf(target)
		for _, entry := range revisionmeta.WithdrawnSecrets(target) {
			good[entry] = cmp.Or(current[entry], revisionmeta.Absent)
		}
	case mayReturn:
		needed, good = append(needed, daemonset.RevisionHash(target)), revisionmeta.ContentsOf(target)
	}
	due := slices.DeleteFunc(slices.Clone(earlier), func(r *appsv1.ControllerRevision) bool {
		return slices.Contains(needed, daemonset.RevisionHash(r)) || len(configs.OldSecrets(m.Store, ds, r, current, good)) == 0
	})
	if len(due) == 0 || d.Tentative(m.Now()) != nil {
		return nil, true, nil
	}
	b := m.transaction(nil).Bind(ds, d.Revisions, false)
	for _, r := range b.History {
		if specs.HasRevision(due, r.Name) {
			b.DropOldSecrets(r, good)
		}
	}
	stored, _ := m.Store.Get(objects.Key(manifest.RefOf(ds)))
	w, err := m.prepare(change{author: stored.Author, object: b.DaemonSet, bound: &b}) // the author still owns the DaemonSet
	if err != nil {
		return nil, true, err
	}
	return []cluster.Write{w}, true, nil
}

// needsPresentSecrets reports whether an undo to another template could only use the present Secrets, which all pods already have.
// Without them, that undo would be a new revision, and wait for waves and windows. inUse are the hashes of the pods' revisions.
func needsPresentSecrets(ds *appsv1.DaemonSet, target *appsv1.ControllerRevision, inUse []string) bool {
	if len(revisionmeta.WithdrawnSecrets(target)) == 0 || slices.Contains(inUse, daemonset.RevisionHash(target)) {
		return false
	}
	template, err := daemonset.Template(target)
	return err == nil && !revisionmeta.SameTemplate(template, &ds.Spec.Template)
}

// isWatchOver reports whether the update has ended so long ago that no pod can fail it any more.
func (m *Manager) isWatchOver(d *specs.Entry) bool {
	name, current := nameOf(d.Object), specs.CurrentRevision(d.Revisions)
	if m.keepsDefaults(d) || d.Failure() != nil {
		delete(m.updateEnds, name)
		return false
	}
	if m.updateEnds[name].revision != current {
		m.updateEnds[name] = updateEnd{current, m.Now()}
	}
	isExtended := func(s daemonset.Status) bool { return s.Placed && s.Silent == "" && s.Verdict != 0 } // only a watched pod has a verdict
	return m.Now().Sub(m.updateEnds[name].since) >= protect.WatchTime(d.Object.Annotations) && !slices.ContainsFunc(m.progress.StatusesOf(d), isExtended)
}

// losesSecretIDs reports whether the end of a DaemonSet's protection would restart its pods: a snapshot has kept its ID while only the
// metadata of its Secret changed.
func (m *Manager) losesSecretIDs(ds *appsv1.DaemonSet) bool {
	d := m.entryOf(ds)
	if d == nil || len(d.Revisions) == 0 || protect.IsOn(ds.Annotations) || !daemonset.RestartsOnConfig(ds) || skipsContents(d.Object) {
		return false
	}
	return len(configs.OldSecrets(m.Store, ds, d.Revisions[len(d.Revisions)-1])) > 0
}
