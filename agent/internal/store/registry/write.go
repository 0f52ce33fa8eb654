package registry

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/network/podranges"
	"github.com/picketd/picket/agent/internal/store/quota"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/revision"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// WriteEvent executes a client's write of an event, which is not replicated.
func (m *Manager) WriteEvent(w cache.Write) (cache.Object, error) {
	event, ok := w.Object.(*corev1.Event)
	switch {
	case !ok:
		return nil, apierrors.NewMethodNotSupported(w.Resource, "delete")
	case w.Pod != nil:
		return m.Events.RecordFromPod(event, w.Pod, w.DryRun)
	case w.DryRun:
		return w.Object, nil
	}
	return m.Events.RecordFromClient(event)
}

// WriteObject executes a client's write of a stored object.
func (m *Manager) WriteObject(w cache.Write) error {
	object, ok := w.Object.(manifest.Object)
	if !ok || objects.Resources[object.GetObjectKind().GroupVersionKind().Kind] != w.Resource {
		return apierrors.NewMethodNotSupported(w.Resource, "write")
	}
	intent := revision.Apply
	if w.Undo {
		intent = revision.Undo
	}
	if w.DryRun {
		if err := podranges.CheckClusterCIDR(m.hosts, object); err != nil {
			return err
		}
		if err := checkJob(m.Env, object); err != nil {
			return err
		}
		writes, err := m.prepareAll(w.Author, intent, object)
		if apierrors.IsInvalid(err) || apierrors.IsBadRequest(err) {
			return err // the change has failed before, or the undo restores nothing
		}
		if err != nil || w.Undo {
			return nil // only the quota is checked: any host serves a dry run, even if it could not write the object
		}
		return quota.Of(m.Store).AddAll(writes)
	}
	if !w.Undo {
		return m.PutObjects(w.Author, object)
	}

	writes, err := m.prepareAll(w.Author, intent, object) // no quota prevents an undo
	if err != nil {
		return err
	}
	return m.Commit(writes)
}

// DeleteObject writes tombstones: for the object, and for a namespace also for everything in it.
func (m *Manager) DeleteObject(w cache.Write, current cache.Object) error {
	kind := current.GetObjectKind().GroupVersionKind().Kind
	if _, kept := objects.Resources[kind]; !kept {
		return apierrors.NewMethodNotSupported(w.Resource, "delete")
	}
	refs := []manifest.Ref{{Kind: kind, Namespace: w.Namespace, Name: w.Name}}
	if kind == manifest.KindNamespace {
		if slices.Contains([]string{metav1.NamespaceDefault, metav1.NamespaceSystem, metav1.NamespacePublic}, w.Name) {
			return apierrors.NewForbidden(w.Resource, w.Name, errors.New("this namespace may not be deleted"))
		}
		refs = append(refs, m.ContentsOf(w.Name)...)
	}
	if err := cmp.Or(m.checkRangeUnused(current), m.checkDefaultsKept(refs[0])); err != nil || w.DryRun || current.GetDeletionTimestamp() != nil {
		return err
	}
	if ds, ok := current.(*appsv1.DaemonSet); ok {
		m.noteDeletion(ds)
	}
	var writes []cluster.Write
	for _, ref := range refs { // a namespace that was never stored gets a tombstone too, because other hosts show it as well
		previous, _ := m.Store.Get(objects.Key(ref))
		previous.Key = objects.Key(ref)
		writes = append(writes, objects.Tombstone(previous, w.Author))
	}
	if kind == manifest.KindSecret && revisionmeta.IsWithdrawal(w.GracePeriodSeconds) {
		erasures, err := m.eraseSecret(refs[0], writes)
		if err != nil {
			return err
		}
		writes = append(writes, erasures...)
	}
	writes, err := m.WithRevisions(writes)
	if err != nil {
		return err
	}
	if w.Foreground && (kind == manifest.KindDaemonSet || kind == manifest.KindJob) {
		m.terminating[refs[0]] = true
	}
	return m.Commit(writes)
}

// ContentsOf lists the stored objects of a namespace.
func (m *Manager) ContentsOf(namespace string) []manifest.Ref {
	var refs []manifest.Ref
	for _, o := range m.Store.All() {
		if ref, err := objects.RefOf(o.Key); err == nil && !o.Deleted && ref.Namespace == namespace && objects.IsUserKey(o.Key) {
			refs = append(refs, ref)
		}
	}
	return refs
}

// PutObjects saves objects, all or none, and publishes them.
func (m *Manager) PutObjects(author string, list ...manifest.Object) error {
	if err := m.Objects.BeforePut(); err != nil {
		return err
	}
	for _, object := range list {
		if err := podranges.CheckClusterCIDR(m.hosts, object); err != nil {
			return err
		}
	}
	writes, err := m.prepareAll(author, revision.Apply, list...)
	if err = cmp.Or(err, quota.Of(m.Store).AddAll(writes)); err != nil {
		return err
	}
	return m.Commit(writes)
}

// prepareAll returns the transaction that stores objects. DaemonSets come last, because their revisions depend on the ConfigMaps.
func (m *Manager) prepareAll(author string, intent revision.Intent, list ...manifest.Object) (writes []cluster.Write, _ error) {
	for _, last := range []bool{false, true} {
		for _, object := range list {
			if _, isDaemonSet := object.(*appsv1.DaemonSet); isDaemonSet != last {
				continue
			}
			w, err := m.prepare(change{author: author, object: object, intent: intent, after: writes})
			if err != nil {
				return nil, err
			}
			writes = append(writes, w)
		}
	}
	return m.WithRevisions(writes)
}

// change is a write before it is encoded.
type change struct {
	author string
	object manifest.Object
	after  []cluster.Write // the earlier writes of its transaction

	// The other fields concern only DaemonSets. See revision.Request.
	intent      revision.Intent
	earlier     revision.History
	erase       []revision.Content
	requester   string // the author of the write that this write follows, see followConfigs
	newCanaries bool   // see needsOtherCanaries
}

// isReturn reports whether the change restores a stored revision with its contents.
func (c change) isReturn() bool {
	return c.intent == revision.Undo || c.intent == revision.Rollback || c.intent == revision.Return
}

// PrepareWrite encodes an object for the store. The write of a ConfigMap or a DaemonSet also needs WithRevisions.
func (m *Manager) PrepareWrite(author string, object manifest.Object) (cluster.Write, error) {
	return m.prepare(change{author: author, object: object})
}

func (m *Manager) prepare(c change) (cluster.Write, error) {
	author, object := c.author, c.object
	ref := manifest.RefOf(object)
	if err := checkJob(m.Env, object); err != nil {
		return cluster.Write{}, err
	}
	previous, exists := m.Store.Get(objects.Key(ref))
	b, err := objects.Body{Created: metav1.NewTime(m.FleetNow())}, error(nil)
	if j, ok := object.(*batchv1.Job); ok {
		object, err = m.prepareJob(j, previous, &b)
		if err != nil {
			return cluster.Write{}, err
		}
	}

	var was manifest.Object
	var history revision.History
	if exists && !previous.Deleted {
		if stored, old, err := m.Written.Read(previous); err == nil {
			if err := m.checkFieldsKnown(previous, old); err != nil {
				return cluster.Write{}, err
			}
			was, b.Since, b.Created = stored, old.Since, old.Created
			if ds, ok := stored.(*appsv1.DaemonSet); ok {
				history = old.History(ds)
			}
		}
	}

	if c.intent == revision.Apply {
		if err := checkLevel(m.Fleet.Level(), object, was); err != nil {
			return cluster.Write{}, err
		}
	}

	if ds, ok := object.(*appsv1.DaemonSet); ok {
		var next revision.Result
		next, err = m.nextRevision(history, ds, c)
		if refusal, ok := errors.AsType[revision.Refusal](err); ok && c.intent == revision.Undo {
			return cluster.Write{}, apierrors.NewBadRequest(refusal.Error())
		}
		if err == nil {
			object, err = next.DaemonSet, m.addHistory(&b, history, next, c)
		}
	} else {
		b.Object, err = manifest.Encode(object)
	}
	if err != nil {
		return cluster.Write{}, fmt.Errorf("cannot store %s: %w", ref, err)
	}

	if !manifest.SameSpec(was, object) {
		b.Since = 0
	}
	bytes, err := json.Marshal(b)
	if err != nil {
		return cluster.Write{}, fmt.Errorf("cannot store %s: %w", ref, err)
	}
	hash := m.versionHash(ref, previous, hashWithScope(manifest.Hash(object), b.Scope))
	content, past := m.Written.Succession(previous, was, object)
	return cluster.Write{
		Key: objects.Key(ref), Body: bytes, Hash: hash, Author: author,
		Content: content.Applied, Past: past.Before(content, author), Seen: true,
	}, nil
}

// versionHash returns the hash of the version that a write creates. Usually it is the hash of the content. If the object had the same
// content before, the hash also depends on the parent version: two users who concurrently revert their own changes arrive at the same
// content, but are in conflict.
//
// The hash of a ConfigMap or Secret is keyed (objects.HashKey), unless its content is unchanged since before the key existed: its pods must
// not restart.
func (m *Manager) versionHash(ref manifest.Ref, previous cluster.Object, content [sha256.Size]byte) [sha256.Size]byte {
	if objects.ConfigKinds[ref.Kind] && previous.Version.Hash != content {
		key, _ := m.Store.Get(objects.HashKey)
		return objects.KeyedHash(key, content)
	}
	if had, _ := previous.Knows(cluster.Version{Hash: content}); had && !objects.ConfigKinds[ref.Kind] {
		return DescentHash(content, previous)
	}
	return content
}

// DescentHash returns a hash of a content and its parent versions, for a content that other hosts may reach from other parents.
func DescentHash(hash [sha256.Size]byte, from ...cluster.Object) [sha256.Size]byte {
	b := hash[:]
	for _, o := range from {
		b = append(binary.BigEndian.AppendUint64(b, o.Version.Generation), o.Version.Hash[:]...)
	}
	return sha256.Sum256(b)
}
