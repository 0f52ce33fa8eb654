package configs

import (
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/internal/level12"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/revision"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// sameChangeWithin is how long after a change of a ConfigMap the write that adds picket.io/restart-on-config counts as a part of it.
const sameChangeWithin = time.Minute

// Objects implements revision.Objects for one DaemonSet.
type Objects struct {
	tx Transaction
	ds *appsv1.DaemonSet
}

// For returns the ConfigMaps and Secrets as a write of a DaemonSet sees them.
func (t Transaction) For(ds *appsv1.DaemonSet) Objects { return Objects{t, ds} }

func (b Objects) refOf(entry string) manifest.Ref { return snapshotOf(b.ds, entry, "").Source() }

// IsContent implements revision.Objects.
func (b Objects) IsContent(entry string, isListed bool) bool {
	if !revisionmeta.IsSecret(entry) {
		return true
	}
	secret, _ := b.tx.Get(objects.Key(b.refOf(entry)))
	return !level12.OmitsSecret(b.tx.Level, b.ds, secret, isListed)
}

// Present implements revision.Objects.
func (b Objects) Present(entry string) revision.Source {
	switch o, isStored := b.tx.Get(objects.Key(b.refOf(entry))); {
	case !isStored:
		return revision.Source{Presence: revision.NotStored}
	case o.Deleted:
		return revision.Source{Presence: revision.Deleted, Deleted: o.Time}
	case o.Withheld:
		return revision.Source{Presence: revision.Withheld, ID: idOf(o)}
	default:
		return revision.Source{Presence: revision.Readable, ID: idOf(o)}
	}
}

// IsStored implements revision.Objects.
func (b Objects) IsStored(c revision.Content) bool {
	s := snapshotOf(b.ds, c.Entry, c.ID)
	_, hasSnapshot := b.tx.Get(s.Shared().Key())
	_, isPresent := s.Find(b.tx)
	return hasSnapshot || isPresent
}

// HasSameData implements revision.Objects.
func (b Objects) HasSameData(entry, x, y string) bool {
	first, hasFirst := b.tx.digestOf(snapshotOf(b.ds, entry, x))
	second, hasSecond := b.tx.digestOf(snapshotOf(b.ds, entry, y))
	return hasFirst && hasSecond && maps.Equal(first, second)
}

// Former implements revision.Objects. It returns the stored content, unless the same change has replaced the content and now adds
// picket.io/restart-on-config. The store of a door has the replaced versions, which doors have signed.
func (b Objects) Former(name string, r *appsv1.ControllerRevision, isCurrent bool) (id string, isKnown bool) {
	live, exists := b.tx.Store.Get(objects.Key(b.refOf(name)))
	if !exists {
		return revisionmeta.Absent, true
	}
	stored, _ := b.tx.Store.Get(objects.Key(manifest.RefOf(b.ds)))
	isLater := func(o cluster.Object) bool { // a revision's time has whole seconds
		return o.Time.Truncate(time.Second).After(r.CreationTimestamp.Time) || o.Time.After(stored.Time)
	}
	if !isLater(live) {
		return idOf(live), true
	}
	if restartsOnConfig(stored) { // the pods of the current revision have followed each change
		return idOf(live), isCurrent || isFirstContent(live)
	}
	isOfThisChange := func(o cluster.Object) bool { return isLater(o) && b.tx.Now.Sub(o.Time) < sameChangeWithin }
	if !isOfThisChange(live) || protect.IsFromFleet(b.ds.Annotations, protect.RestartOnConfig) { // protection begins no update
		return idOf(live), isFirstContent(live) || (isCurrent && b.tx.Changes(b.refOf(name)))
	}
	for _, o := range slices.Backward(b.tx.Store.Ancestors(live)) {
		if !isOfThisChange(o) || isFirstContent(o) {
			return idOf(o), isCurrent || !isLater(o) || isFirstContent(o)
		}
	}
	if live.Version.Generation == 1 { // the change has created it
		return revisionmeta.Absent, true
	}
	return idOf(live), isFirstContent(live)
}

// isFirstContent reports whether an object has never had another content. Its generation does not tell, because doors re-sign objects.
func isFirstContent(o cluster.Object) bool {
	return !o.Deleted && !slices.ContainsFunc(o.Contents(), func(c objects.Content) bool { return c != o.Content && !objects.IsMark(c) })
}

// idOf returns the ID of the content that a version of a ConfigMap has.
func idOf(o cluster.Object) string {
	if o.Deleted {
		return revisionmeta.Absent
	}
	return objects.SnapshotID(o)
}

// restartsOnConfig reports whether a stored DaemonSet has picket.io/restart-on-config.
func restartsOnConfig(stored cluster.Object) bool {
	object, _, err := objects.Read(stored)
	ds, ok := object.(*appsv1.DaemonSet)
	return err == nil && ok && daemonset.RestartsOnConfig(ds)
}
