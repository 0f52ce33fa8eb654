package configs

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file has the rules by which the snapshots of Secrets differ from those of ConfigMaps. They may hold credentials.

// SecretTypes caches the types of Secrets by key. Otherwise a door would decode a Secret for each DaemonSet that uses it. A nil
// SecretTypes caches nothing.
type SecretTypes map[string]typedSecret

type typedSecret struct {
	body       []byte
	secretType corev1.SecretType
}

// of returns "" for an unreadable Secret, which is reported elsewhere.
func (c SecretTypes) of(o cluster.Object) corev1.SecretType {
	known, isCached := c[o.Key]
	if isCached && bytes.Equal(known.body, o.Body) {
		return known.secretType
	}

	object, _, _ := objects.Read(o)
	secret, ok := object.(*corev1.Secret)
	if !ok {
		return ""
	}
	if c != nil {
		c[o.Key] = typedSecret{o.Body, secret.Type}
	}
	return secret.Type
}

// followsSecret reports whether the revisions list a Secret: the DaemonSet is protected, and the Secret is Opaque or may be created so.
func (b *Binding) followsSecret(entry string) bool {
	follows, known := b.secrets[entry]
	if known {
		return follows
	}
	switch o, stored := b.tx.Get(objects.Key(b.refOf(entry))); {
	case !protect.IsOn(b.DaemonSet.Annotations):
	case !stored || o.Deleted:
		follows = true
	case o.Withheld:
		_, follows = Current(b.History)[entry]
	default:
		follows = b.tx.SecretTypes.of(o) == corev1.SecretTypeOpaque
	}
	b.secrets[entry] = follows
	return follows
}

// DropMissingSecrets lets the restored revisions of a DaemonSet read the Secrets themselves whose snapshots the backup has omitted.
func (t Transaction) DropMissingSecrets(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision) {
	isMissing := func(entry, id string) bool {
		s := snapshotOf(ds, entry, id)
		_, stored := t.Get(s.Shared().Key())
		_, isLive := s.Find(t)
		return revisionmeta.IsSecret(entry) && id != revisionmeta.Absent && !stored && !isLive
	}
	for _, r := range history {
		if contents := revisionmeta.ContentsOf(r); len(contents) > 0 {
			maps.DeleteFunc(contents, isMissing)
			r.Annotations[revisionmeta.AnnotationContents] = contents.String()
		}
	}
}

// OldSecrets returns the entries of an earlier revision whose snapshots have a content that neither the Secret nor any of kept has.
func OldSecrets(store objects.Getter, ds *appsv1.DaemonSet, r *appsv1.ControllerRevision, kept ...revisionmeta.Contents) (entries []string) {
	contents := revisionmeta.ContentsOf(r)
	for _, entry := range contents.Names() {
		id := contents[entry]
		isKept := slices.ContainsFunc(kept, func(c revisionmeta.Contents) bool { return c[entry] == id })
		hadContent := id != revisionmeta.Absent || slices.Contains(revisionmeta.WithdrawnSecrets(r), entry)
		if !revisionmeta.IsSecret(entry) || !hadContent || isKept {
			continue
		}
		if live, stored := store.Get(objects.Key(snapshotOf(ds, entry, id).Source())); stored && idOf(live) != id {
			entries = append(entries, entry)
		}
	}
	return entries
}

// DropOldSecrets replaces a revision's OldSecrets with the good contents, or else with the live ones, and records that an undo does not
// restore them, unless they were withdrawn. An undo has no canary, so it must not get contents that are on trial.
func (b *Binding) DropOldSecrets(r *appsv1.ControllerRevision, good revisionmeta.Contents) {
	contents := revisionmeta.ContentsOf(r)
	old, withdrawn := OldSecrets(b.tx, b.DaemonSet, r, b.Contents, good), revisionmeta.WithdrawnSecrets(r)
	for _, entry := range old {
		contents[entry] = b.versionID(entry)
		if id, ok := good[entry]; ok {
			contents[entry] = id
		}
	}
	template := b.templates[slices.Index(b.History, r)]
	maps.DeleteFunc(contents, func(entry, id string) bool { return id == revisionmeta.Absent && b.isRequired(template, entry) })
	metav1.SetMetaDataAnnotation(&r.ObjectMeta, revisionmeta.AnnotationContents, contents.String())
	markUnknown(r, old)
	for _, entry := range withdrawn {
		if contents[entry] != revisionmeta.Absent {
			unmarkUnknown(r, entry) // the user has deleted its contents, and so does not expect them back
		}
	}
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

// unmarkUnknown removes an entry from the revision's AnnotationUnknown.
func unmarkUnknown(r *appsv1.ControllerRevision, entry string) {
	all := strings.Split(r.Annotations[revisionmeta.AnnotationUnknown], ",")
	delete(r.Annotations, revisionmeta.AnnotationUnknown)
	markUnknown(r, slices.DeleteFunc(all, func(other string) bool { return other == entry }))
}
