package registry

import (
	"cmp"
	"strings"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/level12"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/revision"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/restored"
)

// This file collects the arguments of revision.Next, and stores its result.

// nextRevision returns a DaemonSet after a change, with its defaults. stored is zero for a new DaemonSet.
func (m *Manager) nextRevision(stored revision.History, ds *appsv1.DaemonSet, c change) (revision.Result, error) {
	ref := manifest.RefOf(ds)
	ds = m.withDefaults(ds, stored.DaemonSet, c)
	request := revision.Request{Intent: c.intent, DaemonSet: ds, Earlier: c.earlier, Erase: c.erase}
	if files, ok := strings.CutPrefix(cmp.Or(c.requester, c.author), objects.FileAuthor); ok {
		request.Files = files
	}
	request.Manage = func(after *appsv1.DaemonSet) { api.Manage(stored.DaemonSet, after, restored.ByRollback) }
	request.UID = daemonset.UID(ref.Kind, ref.Namespace, ref.Name, m.Store.Birth(objects.Key(ref)))

	d := m.entryOf(ds)
	facts := revision.Facts{
		Now:         m.Now(),
		Objects:     m.transaction(c.after).For(ds),
		Progress:    m.progressOf(ds, d, c.intent),
		Predecessor: m.predecessorOf(ref),
	}
	if d != nil {
		facts.Tentative = d.Tentative(m.Now())
		if d.Update.To == stored.Update.To && d.Update != d.History.Update { // see level12.Update
			stored.Update = d.Update
		}
	}
	return revision.Next(stored, request, facts)
}

// progressOf returns the state of a DaemonSet's update. d is nil if this host does not have the DaemonSet.
func (m *Manager) progressOf(ds *appsv1.DaemonSet, d *specs.Entry, intent revision.Intent) revision.Progress {
	p := revision.Progress{Running: m.progress.RevisionsOf(nameOf(ds))}
	if d == nil {
		return p
	}
	m.progress.RefreshView(nameOf(ds), d)
	if intent == revision.Rollback {
		p.Statuses = m.progress.StatusesOf(d) // any host may have a relabeled pod
	} else {
		p.Statuses = m.progress.DecisiveStatuses(d)
	}
	p.Stage = d.Common.Stage
	p.HasCompleted = d.HasCompleted()
	if protect.IsOn(ds.Annotations) {
		p.IsUnfinished, p.HasCanary = m.keepsDefaults(d), d.HasProtectedCanary()
	}
	return p
}

// addHistory puts a DaemonSet and its revisions into a body. The DaemonSet is stored with the exact bytes of its current revision's
// template, so that a host that can only compare bytes does not see a new revision.
func (m *Manager) addHistory(b *objects.Body, stored revision.History, next revision.Result, c change) (err error) {
	ds := next.DaemonSet
	if err := m.checkNotRepeated(stored, next, c); err != nil {
		return err
	}
	m.completeCopy(stored, next.History, c)
	if c.intent == revision.Rollback {
		restored.RequestPatch(ds)
	}

	b.Revisions, b.Update, b.Tentative = next.Objects(), &next.Update, next.Tentative
	level12.Encode(m.Fleet.Level(), b.Revisions)
	b.Object, err = manifest.Encode(ds)
	if err == nil && !next.IsNewRevision { // a new revision has these bytes
		b.Object, err = daemonset.WithTemplate(b.Object, next.Current().Object)
	}
	return err
}
