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
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/internal/podranges"
	"github.com/picketd/picket/agent/internal/quota"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
)

// WriteEvent executes a client's write of an event, which is not replicated.
func (m *Manager) WriteEvent(w api.Write) (api.Object, error) {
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
func (m *Manager) WriteObject(w api.Write) error {
	object, ok := w.Object.(manifest.Object)
	if !ok || objects.Resources[object.GetObjectKind().GroupVersionKind().Kind] != w.Resource {
		return apierrors.NewMethodNotSupported(w.Resource, "write")
	}
	if err := m.Defaults.CheckWrite(w); err != nil {
		return err
	}
	if w.DryRun {
		if err := podranges.CheckClusterCIDR(m.hosts, object, true); err != nil {
			return err
		}
		if err := cmp.Or(m.checkLevel(manifest.RefOf(object), object), checkJob(m.Env, object)); err != nil {
			return err
		}
		write, err := m.PrepareWrite(w.Author, object)
		if err != nil {
			return nil // only the quota is checked: any host serves a dry run, even if it could not write the object
		}
		return quota.Of(m.Store).Add(write)
	}
	return m.PutObjects(w.Author, object)
}

// DeleteObject writes tombstones: for the object, and for a namespace also for everything in it.
func (m *Manager) DeleteObject(w api.Write, current api.Object) error {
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
	if err := m.checkRangeUnused(current); err != nil || w.DryRun || current.GetDeletionTimestamp() != nil {
		return err
	}
	var writes []cluster.Write
	for _, ref := range refs { // a namespace that was never stored gets a tombstone too, because other hosts show it as well
		previous, _ := m.Store.Get(objects.Key(ref))
		previous.Key = objects.Key(ref)
		writes = append(writes, objects.Tombstone(previous, w.Author))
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
	writes, usage := make([]cluster.Write, 0, len(list)), quota.Of(m.Store)
	for _, object := range list {
		if err := podranges.CheckClusterCIDR(m.hosts, object, false); err != nil {
			return err
		}
		w, err := m.PrepareWrite(author, object)
		if err == nil {
			err = usage.Add(w)
		}
		if err != nil {
			return err
		}
		writes = append(writes, w)
	}
	return m.Commit(writes)
}

// PrepareWrite encodes an object for the store. A DaemonSet is stored together with its revision history, to which earlier revisions of a
// backup are added.
func (m *Manager) PrepareWrite(author string, object manifest.Object, earlier ...*appsv1.ControllerRevision) (cluster.Write, error) {
	ref := manifest.RefOf(object)
	if err := cmp.Or(m.checkLevel(ref, object), checkJob(m.Env, object)); err != nil {
		return cluster.Write{}, err
	}
	previous, exists := m.Store.Get(objects.Key(ref))
	b, err := objects.Body{Created: metav1.NewTime(m.Now())}, error(nil)
	if j, ok := object.(*batchv1.Job); ok {
		if object, err = prepareJob(m.hosts, j, previous, &b); err != nil {
			return cluster.Write{}, err
		}
	}
	if exists && !previous.Deleted {
		if fields := objects.UnknownFields(previous); len(fields) > 0 {
			return cluster.Write{}, m.NewerHosts(previous, fields).Refusal
		}
		if was, old, err := objects.Read(previous); err == nil {
			b.Created, b.Revisions = old.Created, withEarlier(old.Revisions, earlier)
			if manifest.SameSpec(was, object) {
				b.Since = old.Since
			}
		}
	}
	if b.Object, err = manifest.Encode(object); err != nil {
		return cluster.Write{}, fmt.Errorf("cannot store %s: %w", ref, err)
	}
	if ds, ok := object.(*appsv1.DaemonSet); ok {
		if err := m.addHistory(&b, ds.DeepCopy()); err != nil {
			return cluster.Write{}, fmt.Errorf("cannot store %s: %w", ref, err)
		}
	}
	bytes, err := json.Marshal(b)
	if err != nil {
		return cluster.Write{}, fmt.Errorf("cannot store %s: %w", ref, err)
	}
	hash := m.versionHash(ref, previous, hashWithScope(manifest.Hash(object), b.Scope))
	return cluster.Write{
		Key: objects.Key(ref), Body: bytes, Hash: hash, Author: author,
		Content: manifest.AppliedHash(object), Past: objects.HistoryOf(previous).Before(object, author), Seen: true,
	}, nil
}

// addHistory updates the revisions in the body of a DaemonSet. The DaemonSet is stored with the exact bytes of its current revision's
// template, so that a host that can only compare bytes does not see a new revision.
func (m *Manager) addHistory(b *objects.Body, ds *appsv1.DaemonSet) (err error) {
	ref := manifest.RefOf(ds)
	ds.UID = daemonset.UID(ref.Kind, ref.Namespace, ref.Name, m.Store.Birth(objects.Key(ref)))
	name := types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
	next := daemonset.NextHistoryDefaulted(m.judgeRevisions(name, b.Revisions), ds, m.progress.RevisionsOf(name), manifest.DefaultTemplate)
	b.Revisions = daemonset.DeferOutcome(b.Revisions, next, m.Fleet.Level())
	for _, r := range b.Revisions {
		if r.CreationTimestamp.IsZero() {
			r.CreationTimestamp = metav1.NewTime(m.Now())
		}
	}
	b.Object, err = daemonset.WithTemplate(b.Object, b.Revisions[len(b.Revisions)-1])
	return err
}

// judgeRevisions returns a DaemonSet's revisions, with the result of the rollout so far recorded on the current revision.
func (m *Manager) judgeRevisions(name types.NamespacedName, revisions []*appsv1.ControllerRevision) []*appsv1.ControllerRevision {
	d, ok := m.specs.Entries[name]
	if !ok || d.Object == nil {
		return revisions
	}
	m.progress.RefreshView(name, d)
	return daemonset.JudgeInWaves(revisions, d.Object, m.progress.DecisiveStatuses(d), d.Common.Stage)
}

// versionHash returns the hash of the version that a write creates. Usually it is the hash of the content. If the object had the same
// content before, the hash also depends on the parent version: two users who concurrently revert their own changes arrive at the same
// content, but are in conflict. This does not apply at fleet level 0, where hosts of the first release would see a conflict when a manifest
// file reverts an object on all hosts at once.
//
// The hash of a ConfigMap or Secret is keyed (objects.HashKey), unless its content is unchanged since before the key existed: its pods must
// not restart.
func (m *Manager) versionHash(ref manifest.Ref, previous cluster.Object, content [sha256.Size]byte) [sha256.Size]byte {
	if objects.ConfigKinds[ref.Kind] && previous.Version.Hash != content {
		key, _ := m.Store.Get(objects.HashKey)
		return objects.KeyedHash(key, content)
	}
	if had, _ := previous.Knows(cluster.Version{Hash: content}); had && fleetlevel.Level6.EnabledAt(m.Fleet.Level()) && !objects.ConfigKinds[ref.Kind] {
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
