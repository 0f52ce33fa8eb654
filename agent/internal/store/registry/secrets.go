package registry

import (
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file erases the contents of Secrets. Hosts delete a snapshot when no revision lists it.

// updateEnd is since when this door has seen that all hosts run a revision.
type updateEnd struct {
	revision string
	since    time.Time
}

// eraseExpired returns the write that erases the contents of Secrets whose time is over. waits is set if others will expire.
func (m *Manager) eraseExpired(d *specs.Entry) (_ []cluster.Write, waits bool, _ error) {
	expired, waits := d.History.Expired(m.transaction(nil).For(d.Object), m.Now(), func() []string { return m.neededRevisions(d) })
	if len(expired) == 0 {
		return nil, waits, nil
	}
	if d.Tentative(m.Now()) != nil {
		return nil, true, nil
	}
	w, err := m.follow(d, nil, expired)
	if err != nil {
		return nil, true, err
	}
	return []cluster.Write{w}, true, nil
}

// neededRevisions returns the revisions that a pod runs, and those that a rollback or a return may restore.
func (m *Manager) neededRevisions(d *specs.Entry) []string {
	needed := m.progress.RevisionsOf(nameOf(d.Object))
	if revisionmeta.HasFailed(d.Object) {
		return append(needed, d.Object.Annotations[revisionmeta.AnnotationFailed])
	}
	if target := revisionmeta.UndoTarget(d.Object, d.Revisions); target != nil && !m.isWatchOver(d) {
		needed = append(needed, daemonset.RevisionHash(target))
	}
	return needed
}

// eraseSecret returns the writes that erase all contents of a Secret, after the writes that delete it.
func (m *Manager) eraseSecret(ref manifest.Ref, after []cluster.Write) (writes []cluster.Write, _ error) {
	for name, d := range m.specs.Entries {
		if name.Namespace != ref.Namespace || d.Object == nil {
			continue
		}
		contents := d.History.ContentsOf(revisionmeta.EntryOf(ref.Kind, ref.Name))
		if len(contents) == 0 {
			continue
		}
		w, err := m.follow(d, after, contents)
		if err != nil {
			return nil, err
		}
		writes = append(writes, w)
	}
	return writes, nil
}

// WithdrawDeleted erases the contents of a Secret that is already deleted. It returns NotFound if no revision has any.
func (m *Manager) WithdrawDeleted(w cache.Write) error {
	ref := manifest.Ref{Kind: manifest.KindSecret, Namespace: w.Namespace, Name: w.Name}
	if o, _ := m.Store.Get(objects.Key(ref)); !o.Deleted {
		return apierrors.NewNotFound(w.Resource, w.Name)
	}
	writes, err := m.eraseSecret(ref, nil)
	switch {
	case err != nil:
		return err
	case len(writes) == 0:
		return apierrors.NewNotFound(w.Resource, w.Name)
	case w.DryRun:
		return nil
	}
	return m.commitWithSnapshots(writes)
}

// isWatchOver reports whether the update has ended so long ago that no pod can fail it any more.
func (m *Manager) isWatchOver(d *specs.Entry) bool {
	name, current := nameOf(d.Object), specs.CurrentRevision(d.Revisions)
	awaitsHosts := d.Judgment.Current.State == verdict.NoHosts && !m.hasPassed(d)
	if m.keepsDefaults(d) || awaitsHosts || d.Failure() != nil {
		delete(m.updateEnds, name)
		return false
	}
	if m.updateEnds[name].revision != current {
		m.updateEnds[name] = updateEnd{current, m.Now()}
	}
	isExtended := func(s daemonset.Status) bool { return s.Placed && s.Silent == "" && s.Verdict != 0 } // only a watched pod has a verdict
	return m.Now().Sub(m.updateEnds[name].since) >= protect.WatchTime(d.Object.Annotations) && !slices.ContainsFunc(m.progress.StatusesOf(d), isExtended)
}
