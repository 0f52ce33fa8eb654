package registry

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/revision"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file copies the fleet's defaults into DaemonSets. See "Protection" in docs/design/rollouts.md.

// recheckDefaultsAfter is how often a door looks whether an update has ended that keeps earlier defaults.
const recheckDefaultsAfter = 10 * time.Second

var defaultsRef = manifest.Ref{Kind: manifest.KindConfigMap, Namespace: protect.Namespace, Name: protect.ConfigMap}

// fleetDefaults are the defaults that the store has after some writes.
type fleetDefaults struct {
	values protect.Values // nil if the ConfigMap does not supply them
	lost   string         // why not; "" if this host only lacks its content
}

func (m *Manager) defaultsAfter(writes []cluster.Write) fleetDefaults {
	switch o, exists := m.transaction(writes).Get(objects.Key(defaultsRef)); {
	case !exists, o.Deleted:
		return fleetDefaults{lost: protect.LostDeleted}
	case o.Withheld:
		return fleetDefaults{}
	default:
		object, _, err := objects.Read(o)
		if err != nil || len(manifest.Validate(object, object)) > 0 {
			return fleetDefaults{lost: protect.LostInvalid}
		}
		return fleetDefaults{values: protect.OfConfigMap(object.(*corev1.ConfigMap).Data)}
	}
}

// copyFor returns the Copy that replaces the stored Copy of a DaemonSet. Without the ConfigMap, a protected fleet stays protected.
func (f fleetDefaults) copyFor(ds *appsv1.DaemonSet, stored protect.Copy) protect.Copy {
	values := f.values
	switch {
	case values != nil:
	case stored.Values.ProtectsFleet(), stored.Values != nil && f.lost == "":
		values = stored.Values
	default:
		values = protect.OfConfigMap(nil)
	}
	stored.Values = values.For(ds.Annotations)
	if f.values != nil || f.lost != "" {
		stored.Lost = ""
		if stored.Values.ProtectsFleet() {
			stored.Lost = f.lost
		}
	}
	return stored
}

// nextCopy is copyFor for a write that keeps the pod template. waits is set if the DaemonSet gets other defaults only after its update.
func (m *Manager) nextCopy(f fleetDefaults, ds *appsv1.DaemonSet, stored protect.Copy) (next protect.Copy, waits bool) {
	next = f.copyFor(ds, stored)
	waits = !maps.Equal(next.Values, stored.Values) && m.keepsDefaults(m.entryOf(ds))
	if waits {
		next.Values = stored.Values
	}
	return next, waits
}

// copiedDefaults returns the defaults that protect the fleet according to its DaemonSets; nil if there are none.
func (m *Manager) copiedDefaults() (values protect.Values) {
	var first string // doors must choose the same
	for _, d := range m.specs.Entries {
		if d.Object == nil || (values != nil && d.StatusUnit > first) {
			continue
		}
		if copied := protect.CopyOf(d.Object.Annotations).Values; copied.ProtectsFleet() {
			values, first = copied, d.StatusUnit
		}
	}
	return values
}

// checkDefaultsKept refuses to delete the fleet's defaults if no DaemonSet has a copy, because that would end the protection in silence.
func (m *Manager) checkDefaultsKept(deleted manifest.Ref) error {
	if deleted != defaultsRef || !m.defaultsAfter(nil).values.ProtectsFleet() || m.copiedDefaults() != nil {
		return nil
	}
	return apierrors.NewForbidden(objects.ResourceConfigMaps, deleted.Name,
		errors.New("deleting it would end the protection of the fleet; if that is intended, first run: picket protect --off"))
}

// withDefaults returns the DaemonSet of a change with the defaults that apply to it. was is the stored DaemonSet, or nil. Concurrent
// rollbacks and merges must be equal on all doors, so they keep their Copy.
func (m *Manager) withDefaults(ds, was *appsv1.DaemonSet, c change) *appsv1.DaemonSet {
	if c.intent == revision.Merge || c.intent == revision.Follow {
		return ds
	}
	var next protect.Copy
	if was != nil {
		next = protect.CopyOf(was.Annotations)
	}
	switch defaults := m.defaultsAfter(c.after); {
	case c.isReturn():
	case was == nil && defaults.values == nil:
		next = defaults.copyFor(ds, protect.Copy{Values: m.copiedDefaults()})
	case was != nil && was.Annotations[protect.Annotation] == ds.Annotations[protect.Annotation] && revisionmeta.SameTemplate(&was.Spec.Template, &ds.Spec.Template):
		next, _ = m.nextCopy(defaults, ds, next)
	default:
		next = defaults.copyFor(ds, next)
	}
	if next.String() != ds.Annotations[protect.AnnotationCopy] {
		ds = ds.DeepCopy()
		next.Store(&ds.ObjectMeta)
	}
	return ds
}

// completeCopy adds the parts of a DaemonSet's Copy that depend on whether the write begins an update.
func (m *Manager) completeCopy(before, after revision.History, c change) {
	ds, was := after.DaemonSet, before.DaemonSet
	next := protect.CopyOf(ds.Annotations)
	if c.intent == revision.Merge { // the Copy may be that of a version without the new placement
		if was != nil && protect.IsOn(ds.Annotations) && !samePlacement(&was.Spec.Template.Spec, &ds.Spec.Template.Spec) {
			next.Changed = true
			next.Store(&ds.ObjectMeta)
		}
		return
	}

	var u *update
	if was != nil && after.Current().Hash() != before.Current().Hash() {
		u = &update{from: was, entries: before.Current().Contents.Differing(after.Current().Contents)}
	}

	// Pods adopt the present contents if the user has not asked for a restart: protection begins or, up to level 12, ends.
	byDefault := daemonset.RestartsOnConfig(ds) && ds.Annotations[protect.RestartOnConfig] == ""
	beginsByDefault := byDefault && was != nil && !daemonset.RestartsOnConfig(was)
	listsFewer := daemonset.RestartsOnConfig(ds) && len(after.Current().Contents) < len(before.Current().Contents)
	switch {
	case u == nil && (beginsByDefault || listsFewer):
		_, next.Adopted = m.specs.ConfigVersions(manifest.ConfigRefs(ds))
	case u != nil || !byDefault:
		next.Adopted = 0
	}

	switch {
	case !protect.IsOn(ds.Annotations):
		next.Placement, next.Returned = protect.Placement{}, false
	case c.intent == revision.Rollback:
		next.Placement = protect.Placement{New: next.New}
	case was == nil:
		next.New = after.Update.Kind == revisionmeta.Create
	default:
		next.Returned = c.intent == revision.Return || (next.Returned && u == nil)
		m.markPlacement(&next.Placement, ds, was, after.Current())
	}

	hasNewWaves := was == nil || protect.Get(was.Annotations, protect.Waves) != protect.Get(ds.Annotations, protect.Waves)
	switch {
	case protect.CanaryCount(ds.Annotations) == 0:
		next.Canaries = nil
	case c.isReturn() && !hasNewWaves:
	case u != nil, hasNewWaves, c.newCanaries:
		next.Canaries = m.chooseCanaries(ds, next.Canaries, u)
	}
	next.Store(&ds.ObjectMeta)
}

// entryOf returns the entry of a stored DaemonSet, or nil.
func (m *Manager) entryOf(ds *appsv1.DaemonSet) *specs.Entry {
	if d := m.specs.Entries[nameOf(ds)]; d != nil && d.Object != nil {
		return d
	}
	return nil
}

func nameOf(ds *appsv1.DaemonSet) types.NamespacedName {
	return types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}
}

// keepsDefaults reports whether an update is unfinished: other waves would begin it again. After a rollback of a ConfigMap, the end of
// protection would give the pods the contents that have failed.
func (m *Manager) keepsDefaults(d *specs.Entry) bool {
	switch {
	case d == nil:
		return false
	case d.Tentative(m.Now()) != nil, skipsContents(d.Object):
		return true
	case d.Object.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType:
		return false
	}
	current := specs.CurrentRevision(d.Revisions)
	return slices.ContainsFunc(m.progress.StatusesOf(d), func(s daemonset.Status) bool {
		return s.Silent == "" && s.Placed && (s.Updating || (s.Aside && !s.HasPod) || (s.HasPod && (!s.Updated || s.Revision != current)))
	})
}

// followDefaults returns the write that gives a DaemonSet the fleet's defaults or other canaries, or that clears its
// protect.Placement, if it needs one. waits is set if it needs a write after its update.
func (m *Manager) followDefaults(d *specs.Entry, defaults fleetDefaults, after []cluster.Write) (_ []cluster.Write, waits bool, _ error) {
	ds := d.Object
	stored := protect.CopyOf(ds.Annotations)
	next, waits := m.nextCopy(defaults, ds, stored)
	marked := stored.Placement != protect.Placement{}
	if marked && m.hasPassedWaves(d) {
		next.Placement = protect.Placement{}
	} else if marked {
		waits = true
	}
	newCanaries := m.needsOtherCanaries(d, stored.Canaries)
	if !newCanaries && next.String() == stored.String() {
		return nil, waits, nil
	}
	previous, _ := m.Store.Get(objects.Key(manifest.RefOf(ds)))
	w, err := m.prepare(change{author: previous.Author, object: ds.DeepCopy(), after: after, newCanaries: newCanaries}) // the author still owns it
	if err != nil {
		return nil, waits, fmt.Errorf("cannot give %s the fleet's defaults: %w", manifest.RefOf(ds), err)
	}
	return []cluster.Write{w}, waits, nil
}

// withDefaultsCopied adds the DaemonSets to a transaction that changes the fleet's defaults. The next change is then already protected.
func (m *Manager) withDefaultsCopied(writes []cluster.Write) ([]cluster.Write, error) {
	tx := m.transaction(writes)
	if !tx.Changes(defaultsRef) {
		return writes, nil
	}
	defaults := m.defaultsAfter(writes)
	for _, d := range m.specs.Entries {
		if d.Object == nil || d.Job != nil || tx.Changes(manifest.RefOf(d.Object)) {
			continue
		}
		more, _, err := m.followDefaults(d, defaults, tx.Writes)
		if err != nil {
			return nil, err
		}
		writes = append(writes, more...)
	}
	return writes, nil
}

// CheckDefaultsSoon schedules DefaultsTask. The delay lets the rest of another door's transaction arrive.
func (m *Manager) CheckDefaultsSoon() {
	m.nextDefaultsCheck = instant.Sooner(m.nextDefaultsCheck, m.Now().Add(checkConfigsAfter))
}

// DefaultsTask copies the defaults that are missing after an update, a merge or a restore, replaces canaries that are lost, and erases the
// contents of Secrets that are no longer needed.
func (m *Manager) DefaultsTask() core.Task {
	return core.Task{Due: &m.nextDefaultsCheck, Run: m.checkDefaults}
}

// isAsCurrentAsPossible reports whether this door has the versions that other hosts have. If the only other host is down, that wait would
// last as long as its outage, and the door could not replace that host as the canary.
func (m *Manager) isAsCurrentAsPossible() bool {
	members := m.hosts.MemberNames()
	isDown := func(name string) bool { return name != m.Node.Name && !m.hosts.Members[name].Alive }
	if len(members) == 2 && slices.ContainsFunc(members, isDown) {
		return m.Fleet.CatchUp.Has(cluster.InitialSync)
	}
	return m.Fleet.CatchUp.Has(cluster.UpToDate, cluster.InitialSync)
}

func (m *Manager) checkDefaults() {
	m.nextDefaultsCheck = time.Time{}
	if m.CheckWritable(core.AnyKey) != nil {
		return
	}
	maps.DeleteFunc(m.updateEnds, func(name types.NamespacedName, _ updateEnd) bool { return m.specs.Entries[name] == nil })
	defaults := m.defaultsAfter(nil)
	isCurrent := m.isAsCurrentAsPossible()
	for _, d := range m.specs.Entries {
		if d.Object == nil || d.Job != nil {
			continue
		}
		writes, waits, err := m.followDefaults(d, defaults, nil)
		if len(writes) == 0 && err == nil {
			var keeps bool
			writes, keeps, err = m.eraseExpired(d)
			waits = waits || keeps
		}
		if len(writes) > 0 && (!isCurrent || m.Now().Sub(d.ChangedAt) < checkConfigsAfter) {
			m.CheckDefaultsSoon()
			continue
		}
		if err == nil {
			err = m.commitWithSnapshots(writes)
		}
		if err != nil && !errors.Is(err, cluster.ErrUnseen) { // otherwise the loop is about to read a change
			m.ReportFailure(reasons.DefaultsNotCopied, err)
		}
		if (waits || err != nil) && m.nextDefaultsCheck.IsZero() {
			m.nextDefaultsCheck = m.Now().Add(recheckDefaultsAfter)
		}
	}
}
