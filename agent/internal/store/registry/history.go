package registry

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/configs"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// addHistory puts a DaemonSet and its revisions into a body, and returns the DaemonSet with its defaults and the marks of its ConfigMaps'
// contents. stored is nil for a new DaemonSet. The DaemonSet is stored with the exact bytes of its current revision's template, so that a
// host that can only compare bytes does not see a new revision.
func (m *Manager) addHistory(b *objects.Body, ds, stored *appsv1.DaemonSet, c change) (_ *appsv1.DaemonSet, err error) {
	ds = m.withDefaults(ds, stored, c)
	if len(configs.Current(c.earlier)) > 0 && skipsContents(ds) {
		// A first revision has no fingerprint, so a recreated DaemonSet may have it with the contents that the backup had skipped.
		if own, err := specs.RevisionNamed(b.Revisions, specs.CurrentRevision(c.earlier)); err == nil {
			metav1.SetMetaDataAnnotation(&own.ObjectMeta, revisionmeta.AnnotationContents, configs.Current(c.earlier).String())
		}
	}
	var binding configs.Binding
	switch {
	case c.bound != nil:
		binding = *c.bound
	case hasSnapshots(ds):
		binding = m.transaction(c.after).Bind(ds, b.Revisions, c.undo)
	default:
		binding = configs.Unbind(ds, b.Revisions, c.undo)
	}
	ds = binding.DaemonSet
	ref := manifest.RefOf(ds)
	ds.UID = daemonset.UID(ref.Kind, ref.Namespace, ref.Name, m.Store.Birth(objects.Key(ref)))
	b.Revisions = m.nextHistory(ds, binding.History, !c.undo && !c.merge)
	former, _ := specs.RevisionNamed(binding.History, specs.CurrentRevision(b.Revisions)) // nil for a new revision
	if err := m.protectSuccession(ds, binding.History, b.Revisions, c); err != nil {
		return nil, err
	}
	switch {
	case c.isRollback(): // its target may have withdrawn Secrets, and then gets their successors in another revision
		from, to := specs.CurrentRevision(binding.History), specs.CurrentRevision(b.Revisions)
		metav1.SetMetaDataAnnotation(&ds.ObjectMeta, daemonset.AnnotationRolledBack, from+">"+to)
	case c.undo && !c.returns:
		m.inheritOutcome(b.Revisions[len(b.Revisions)-1], binding)
	}
	if c.undo && former == nil {
		inheritNumber(b.Revisions[len(b.Revisions)-1], binding.GoodEquivalent())
	}
	binding.Record(b.Revisions)
	m.recordOrigin(ds, binding.History, b.Revisions, c)
	for _, r := range b.Revisions {
		if r.CreationTimestamp.IsZero() {
			r.CreationTimestamp = metav1.NewTime(m.Now())
		}
	}
	if now, was := specs.CurrentRevision(b.Revisions), specs.CurrentRevision(binding.History); binding.MayBeIncomplete() && !c.undo && was != "" && was != now {
		b.Tentative = &objects.Tentative{}
		if former != nil {
			b.Tentative.FormerNumber = former.Revision
			b.Tentative.WasAvailable = revisionmeta.WasAvailable(former) && !revisionmeta.WasAvailable(b.Revisions[len(b.Revisions)-1])
		}
	}
	var u *update
	if stored != nil && specs.CurrentRevision(b.Revisions) != specs.CurrentRevision(binding.History) {
		u = &update{from: stored, entries: configs.Current(binding.History).Differing(binding.Contents)}
	}
	current := b.Revisions[len(b.Revisions)-1]
	m.completeCopy(ds, stored, current, u, c)
	b.Object, err = manifest.Encode(ds)
	if err == nil && specs.HasRevision(binding.History, current.Name) { // a new revision has these bytes
		b.Object, err = daemonset.WithTemplate(b.Object, current)
	}
	return ds, err
}

// nextHistory returns the revisions after a write, with the result of the rollout so far recorded on the revision that was current.
// mayComplete is set if the write can be the rest of a tentative revision's change.
func (m *Manager) nextHistory(ds *appsv1.DaemonSet, stored []*appsv1.ControllerRevision, mayComplete bool) []*appsv1.ControllerRevision {
	name := nameOf(ds)
	live := m.progress.RevisionsOf(name)
	next := func(history []*appsv1.ControllerRevision) []*appsv1.ControllerRevision {
		return daemonset.NextHistoryDefaulted(history, ds, live, manifest.DefaultTemplate)
	}
	d, ok := m.specs.Entries[name]
	if !ok || d.Object == nil {
		return next(stored)
	}
	if t, current := d.Tentative(m.Now()), specs.CurrentRevision(stored); t != nil && mayComplete && len(stored) > 1 && !slices.Contains(live, current) &&
		specs.CurrentRevision(next(stored)) != current {
		return next(withdrawCurrent(stored, *t))
	}
	m.progress.RefreshView(name, d)
	judged := daemonset.Judge(stored, d.Object, m.progress.DecisiveStatuses(d), d.Common.Stage)
	if isRestored(d.Object, stored) && !revisionmeta.WasAvailable(judged[len(judged)-1]) {
		judged = stored // the failed update or an outage may have broken its pods
	}
	return daemonset.DeferOutcome(stored, next(judged))
}

// isRestored reports whether a rollback, or an undo of an update that had not succeeded, has made the current revision current.
func isRestored(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision) bool {
	last := len(history) - 1
	isUndo := last > 0 && revisionmeta.WasAvailable(history[last]) && !revisionmeta.WasAvailable(history[last-1])
	return isUndo || daemonset.RolledBackFrom(ds, history) != ""
}

// withdrawCurrent returns a history as it was before the current revision, which has only a part of a change. So neither an undo nor a
// rollback chooses that revision.
func withdrawCurrent(history []*appsv1.ControllerRevision, t objects.Tentative) []*appsv1.ControllerRevision {
	last := len(history) - 1
	rest := slices.Clone(history[:last])
	if t.FormerNumber > 0 {
		former := history[last].DeepCopy()
		former.Revision = t.FormerNumber
		if t.WasAvailable {
			revisionmeta.MarkAvailable(former)
		}
		rest = append(rest, former)
	}
	return rest
}
