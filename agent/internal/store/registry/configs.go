package registry

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/internal/configs"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/revision"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file keeps the revisions of DaemonSets in step with their ConfigMaps: rule 3 of docs/design/rollouts.md.

const (
	// checkConfigsAfter is how long a door waits for the rest of another door's transaction before it adds a missing revision.
	checkConfigsAfter = 3 * time.Second
	// repeatCorrectionAfter keeps doors that have different versions of a ConfigMap from restarting the pods without end.
	repeatCorrectionAfter = time.Hour
)

func hasSnapshots(ds *appsv1.DaemonSet) bool {
	return ds != nil && daemonset.RestartsOnConfig(ds)
}

func (m *Manager) transaction(writes []cluster.Write) configs.Transaction {
	return configs.Transaction{Store: m.Store, Writes: writes, Level: m.Fleet.Level(), Now: m.Now(), Digests: m.digests, Written: m.Written}
}

// WithRevisions adds the revisions and snapshots that belong in one transaction with writes of ConfigMaps, Secrets and DaemonSets.
func (m *Manager) WithRevisions(writes []cluster.Write) ([]cluster.Write, error) {
	m.Written.Prune(m.Store)
	tx := m.transaction(writes)
	for _, d := range m.specs.Entries {
		if !hasSnapshots(d.Object) || tx.Changes(manifest.RefOf(d.Object)) {
			continue
		}
		refs := d.ConfigRefs()
		i := slices.IndexFunc(tx.Writes, func(w cluster.Write) bool {
			return slices.ContainsFunc(refs, func(ref manifest.Ref) bool { return objects.Key(ref) == w.Key })
		})
		if i < 0 {
			continue
		}
		if w := tx.Writes[i]; !w.Deleted {
			if err := m.Written.Add(w); err != nil {
				return nil, err
			}
		}
		more, err := m.followConfigs(tx, d)
		if err != nil {
			return nil, err
		}
		writes = append(writes, more...)
	}
	writes, err := m.withDefaultsCopied(writes)
	if err != nil {
		return nil, err
	}
	return m.withSnapshots(writes)
}

func (m *Manager) commitWithSnapshots(writes []cluster.Write) error {
	writes, err := m.withSnapshots(writes)
	if err != nil {
		return err
	}
	return m.Commit(writes)
}

// PrepareMerge is PrepareWrite for the result of a merge. If the losing version had returned to earlier contents, its revision is kept.
func (m *Manager) PrepareMerge(merged manifest.Object, loser cluster.Object) (cluster.Write, error) {
	c := change{author: loser.Author, object: merged, intent: revision.Merge}
	object, b, _ := objects.Read(loser) // the caller has merged it
	if lost, ok := object.(*appsv1.DaemonSet); ok {
		history := b.History(lost)
		c.earlier.Update = history.Update
		if skipsContents(merged) && skipsContents(lost) {
			c.earlier.Revisions = history.Revisions[max(0, len(history.Revisions)-1):]
		}
	}
	return m.prepare(c)
}

func skipsContents(object manifest.Object) bool {
	return object.GetAnnotations()[revisionmeta.AnnotationSkipped] != ""
}

// withSnapshots adds the snapshots that writes of DaemonSets need.
func (m *Manager) withSnapshots(writes []cluster.Write) ([]cluster.Write, error) {
	for _, w := range writes {
		if w.Deleted || !strings.HasPrefix(w.Key, manifest.KindDaemonSet+"/") {
			continue
		}
		object, b, err := m.Written.Peek(w)
		if err != nil {
			return nil, err
		}
		snapshots, err := m.transaction(writes).MissingSnapshots(object.(*appsv1.DaemonSet), b.Revisions, w.Author)
		if err != nil {
			return nil, err
		}
		writes = append(writes, snapshots...)
	}
	return writes, nil
}

// followConfigs returns the write that gives a DaemonSet the contents that its ConfigMaps have after a transaction, if it needs one.
func (m *Manager) followConfigs(tx configs.Transaction, d *specs.Entry) ([]cluster.Write, error) {
	if !revision.IsOutdated(d.History, tx.For(d.Object)) {
		return nil, nil
	}
	w, err := m.follow(d, tx.Writes, nil)
	if err != nil {
		return nil, err
	}
	return []cluster.Write{w}, nil
}

// follow returns the write that gives a DaemonSet the contents that its ConfigMaps and Secrets have after some writes, and erases others.
func (m *Manager) follow(d *specs.Entry, after []cluster.Write, erase []revision.Content) (cluster.Write, error) {
	ref := manifest.RefOf(d.Object)
	stored, _ := m.Store.Get(objects.Key(ref))
	c := change{author: stored.Author, object: d.Object, after: after, intent: revision.Follow, erase: erase} // the author still owns the DaemonSet
	c.requester = "picketd"
	if len(after) > 0 {
		c.requester = after[0].Author
	}

	w, err := m.prepare(c)
	if err == nil {
		err = m.Written.Add(w)
	}
	if err != nil {
		return cluster.Write{}, fmt.Errorf("cannot add a revision to %s: %w", ref, err)
	}
	return w, nil
}

// CheckConfigsSoon schedules ConfigsTask and DefaultsTask after a ConfigMap, a DaemonSet or the fleet level has changed.
func (m *Manager) CheckConfigsSoon() {
	m.CheckDefaultsSoon()
	if m.nextConfigCheck.IsZero() {
		m.nextConfigCheck = m.Now().Add(checkConfigsAfter)
	}
}

// ConfigsTask adds the revisions and snapshots that are missing after a merge or an upgrade.
func (m *Manager) ConfigsTask() core.Task {
	return core.Task{Due: &m.nextConfigCheck, Run: m.checkConfigs}
}

func (m *Manager) checkConfigs() {
	m.nextConfigCheck = time.Time{}
	maps.DeleteFunc(m.corrected, func(_ string, at time.Time) bool { return m.Now().Sub(at) > repeatCorrectionAfter })
	if len(m.digests) > 0 { // only a door that writes or compares snapshots has digests
		m.hosts.ForgetObsolete() // unused snapshots count against the quota
		m.digests.Prune(m.Store)
		m.Written.Prune(m.Store)
	}
	for name, d := range m.specs.Entries {
		if !hasSnapshots(d.Object) || m.CheckWritable(core.AnyKey) != nil {
			continue
		}
		if m.Now().Sub(d.ChangedAt) < checkConfigsAfter || !m.Fleet.CatchUp.Has(cluster.UpToDate, cluster.InitialSync) {
			m.CheckConfigsSoon()
			continue
		}
		if err := m.correctConfigs(d); err != nil && !errors.Is(err, cluster.ErrUnseen) { // otherwise the loop is about to read a change
			m.ReportFailure(reasons.RevisionNotCreated, fmt.Errorf("cannot update DaemonSet %s to the contents of its ConfigMaps: %w", name, err))
			m.nextConfigCheck = m.Now().Add(core.Tick)
		}
	}
}

func (m *Manager) correctConfigs(d *specs.Entry) error {
	if !m.transaction(nil).CanCompare(d.Object, d.Revisions) {
		return nil // the arrival of a snapshot schedules the next check
	}
	writes, err := m.followConfigs(m.transaction(nil), d)
	if err != nil {
		return err
	}
	if len(writes) == 0 {
		writes, err = m.transaction(nil).MissingSnapshots(d.Object, d.Revisions, "picketd")
		if err != nil {
			return err
		}
		return m.Commit(writes)
	}
	versions, _ := m.specs.ConfigVersions(d.ConfigRefs())
	state := fmt.Sprintf("%s %s %s %x", d.Object.UID, specs.CurrentRevision(d.Revisions), configs.Current(d.Revisions), versions)
	if _, again := m.corrected[state]; again && len(configs.Current(d.Revisions)) > 0 {
		return fmt.Errorf("%s has other versions of them: apply the ConfigMaps again", m.specs.OriginOf(d))
	}
	if err = m.commitWithSnapshots(writes); err == nil {
		m.corrected[state] = m.Now()
	}
	return err
}
