package configs

import (
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/protect"
	"github.com/picketd/picket/internal/revisionmeta"
)

// This file has the rules by which the snapshots of Secrets differ from those of ConfigMaps. They may hold credentials.

// followsSecret reports whether the revisions list a Secret: the DaemonSet is protected, and the Secret is Opaque or may be created so.
func (b *Binding) followsSecret(entry string) bool {
	follows, known := b.secrets[entry]
	if known {
		return follows
	}
	switch o, stored := b.tx.Get(objects.Key(b.refOf(entry))); {
	case !protect.IsOn(b.DaemonSet.Annotations), !fleetlevel.Level9.EnabledAt(b.tx.Level):
	case !stored || o.Deleted:
		follows = true
	case o.Withheld:
		_, follows = Current(b.History)[entry]
	default:
		object, _, _ := objects.Read(o) // an unreadable Secret is reported elsewhere
		secret, ok := object.(*corev1.Secret)
		follows = ok && secret.Type == corev1.SecretTypeOpaque
	}
	b.secrets[entry] = follows
	return follows
}

// isWithdrawn reports whether a user has deleted a Secret that both the stored and the written template name. A Secret that was already
// deleted when a rollback returned to its template was only renamed.
func (b *Binding) isWithdrawn(entry string, undo bool) bool {
	if !revisionmeta.IsSecret(entry) || undo {
		return false
	}
	if id, skipped := skippedContents(b.DaemonSet)[entry]; skipped && id == revisionmeta.Absent {
		return false
	}
	o, _ := b.tx.Get(objects.Key(b.refOf(entry)))
	return o.Deleted && slices.Contains(b.entries(b.templates[len(b.templates)-1]), entry) && slices.Contains(b.entries(&b.DaemonSet.Spec.Template), entry)
}

// isUnrecoverable reports whether a write creates a Secret whose snapshot no host has, as after a restore without Secrets.
func (b *Binding) isUnrecoverable(entry, id string) bool {
	if !revisionmeta.IsSecret(entry) || id == revisionmeta.Absent || !b.tx.Changes(b.refOf(entry)) {
		return false
	}
	_, hasSnapshot := b.tx.Get(snapshotOf(b.DaemonSet, entry, id).Shared().Key())
	source, hadSource := b.tx.Store.Get(objects.Key(b.refOf(entry)))
	return !hasSnapshot && (!hadSource || source.Deleted)
}

// OldSecrets returns the entries of an earlier revision whose snapshots have a content that neither the Secret nor the current revision has.
func OldSecrets(store objects.Getter, ds *appsv1.DaemonSet, r *appsv1.ControllerRevision, current revisionmeta.Contents) (entries []string) {
	contents := revisionmeta.ContentsOf(r)
	for _, entry := range contents.Names() {
		id := contents[entry]
		if !revisionmeta.IsSecret(entry) || id == revisionmeta.Absent || id == current[entry] {
			continue
		}
		if live, stored := store.Get(objects.Key(snapshotOf(ds, entry, id).Source())); stored && idOf(live) != id {
			entries = append(entries, entry)
		}
	}
	return entries
}

// DropOldSecrets gives a revision the live contents of its OldSecrets, and records that an undo does not restore them.
func (b *Binding) DropOldSecrets(r *appsv1.ControllerRevision) {
	contents := revisionmeta.ContentsOf(r)
	old := OldSecrets(b.tx, b.DaemonSet, r, b.Contents)
	for _, entry := range old {
		contents[entry] = b.versionID(entry)
		if id, isCurrent := b.Contents[entry]; isCurrent {
			contents[entry] = id
		}
	}
	template := b.templates[slices.Index(b.History, r)]
	maps.DeleteFunc(contents, func(entry, id string) bool { return id == revisionmeta.Absent && b.isRequired(template, entry) })
	metav1.SetMetaDataAnnotation(&r.ObjectMeta, revisionmeta.AnnotationContents, contents.String())
	markUnknown(r, old)
}

// markUnknown adds entries to the revision's AnnotationUnknown.
func markUnknown(r *appsv1.ControllerRevision, entries []string) {
	if len(entries) == 0 {
		return
	}
	all := slices.Concat(entries, strings.FieldsFunc(r.Annotations[revisionmeta.AnnotationUnknown], func(r rune) bool { return r == ',' }))
	slices.Sort(all)
	metav1.SetMetaDataAnnotation(&r.ObjectMeta, revisionmeta.AnnotationUnknown, strings.Join(slices.Compact(all), ","))
}
