package configs

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// sameChangeWithin is how long after a change of a ConfigMap the write that adds picket.io/restart-on-config counts as a part of it.
const sameChangeWithin = time.Minute

// completeHistory gives each stored revision the contents that its pods have read so far, where it lists none: the revision is older than the
// annotation, than snapshots, or than a required ConfigMap. It records the ConfigMaps whose contents of that time are unknown.
func (b *Binding) completeHistory(undo bool) {
	for i, r := range b.History {
		isCurrent := i == len(b.History)-1
		if isCurrent && metav1.HasAnnotation(r.ObjectMeta, revisionmeta.AnnotationContents) {
			b.proven = r.Name
		}
		contents, unknown := revisionmeta.ContentsOf(r), []string(nil)
		for entry, id := range contents {
			switch {
			case !revisionmeta.IsSecret(entry):
			case !b.followsSecret(entry):
				delete(contents, entry)
			case b.isWithdrawn(entry, undo):
				b.noteWithdrawal(r, entry, id)
				delete(contents, entry)
			case b.isCreatedUnchanged(entry, r):
				contents[entry] = b.versionID(entry)
				unmarkUnknown(r, entry)
			}
		}
		for _, name := range b.entries(b.templates[i]) {
			if _, listed := contents[name]; listed {
				continue
			}
			id, isKnown := b.formerContent(r, isCurrent, name)
			if b.isWithdrawn(name, undo) {
				id, isKnown = revisionmeta.Absent, true
			}
			isMissing := id == revisionmeta.Absent && b.isRequired(b.templates[i], name)
			if isMissing && b.hasLostSecret(name, r) {
				isKnown = false // see revisionmeta.WithdrawnSecrets
			} else if isMissing {
				id, isKnown = b.versionID(name), true // no pod has run without it
				if id == revisionmeta.Absent {
					continue
				}
			}
			contents[name] = id
			if !isKnown {
				unknown = append(unknown, name)
			}
		}
		metav1.SetMetaDataAnnotation(&r.ObjectMeta, revisionmeta.AnnotationContents, contents.String())
		markUnknown(r, unknown)
	}
}

// formerContent returns the ID of a ConfigMap's content for a revision that lists none, and whether its pods have run with that content.
// It is the stored content, unless the same change has replaced the content and now adds picket.io/restart-on-config. The store of a door
// has the replaced versions, which doors have signed.
func (b *Binding) formerContent(r *appsv1.ControllerRevision, isCurrent bool, name string) (id string, isKnown bool) {
	live, exists := b.tx.Store.Get(objects.Key(b.refOf(name)))
	if !exists {
		return revisionmeta.Absent, true
	}
	stored, _ := b.tx.Store.Get(objects.Key(manifest.RefOf(b.DaemonSet)))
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
	if !isOfThisChange(live) || protect.IsFromFleet(b.DaemonSet.Annotations, protect.RestartOnConfig) { // protection begins no update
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
