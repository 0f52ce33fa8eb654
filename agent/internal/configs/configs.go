// Package configs reads the ConfigMaps and Secrets that belong to revisions, and their snapshots, for package revision. It changes no state.
package configs

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// Store is the part of cluster.Store that this package reads.
type Store interface {
	objects.Getter
	All() []cluster.Object
	Ancestors(cluster.Object) []cluster.Object
}

// Transaction is the store as it will be after some writes.
type Transaction struct {
	Store   Store
	Writes  []cluster.Write
	Level   uint      // of the fleet
	Now     time.Time // by the clock of the store
	Digests Digests
	Written objects.Written
}

// Get implements objects.Getter. An object of the writes has only its key, version, content and time.
func (t Transaction) Get(key string) (cluster.Object, bool) {
	stored, exists := t.Store.Get(key)
	for _, w := range slices.Backward(t.Writes) {
		if w.Key != key {
			continue
		}
		version := cluster.Version{Generation: stored.Version.Generation + 1, Hash: w.Hash}
		if w.Version != nil {
			version = *w.Version
		}
		return cluster.Object{Key: key, Version: version, Body: w.Body, Deleted: w.Deleted, Time: t.Now}, true
	}
	return stored, exists
}

// Changes reports whether one of the writes is of an object.
func (t Transaction) Changes(ref manifest.Ref) bool {
	key := objects.Key(ref)
	return slices.ContainsFunc(t.Writes, func(w cluster.Write) bool { return w.Key == key })
}

// find returns the object with the data of a snapshot, also if that is a version of the ConfigMap which has been replaced.
func (t Transaction) find(s objects.Snapshot) (cluster.Object, bool) {
	for _, from := range []objects.Getter{t, t.Store} {
		if o, ok := s.Find(from); ok {
			return o, true
		}
	}
	live, _ := t.Store.Get(objects.Key(s.Source()))
	for _, o := range t.Store.Ancestors(live) {
		if !o.Withheld && !o.Deleted && objects.SnapshotID(o) == s.ID {
			return o, true
		}
	}
	return cluster.Object{}, false
}

// read returns the data of a snapshot, and false if this host does not have it.
func (t Transaction) read(s objects.Snapshot) (*corev1.ConfigMap, bool) {
	o, ok := t.find(s)
	if !ok {
		return nil, false
	}
	data, err := objects.DecodeSnapshot(o, t.Written)
	return data, err == nil // the pods that need the snapshot report the error
}

// IsPresent reports whether all hosts have a snapshot, or will get it from the transaction. They may have deleted a stored snapshot that no
// stored DaemonSet lists.
func (t Transaction) IsPresent(s objects.Snapshot) bool {
	key := s.Shared().Key()
	if slices.ContainsFunc(t.Writes, func(w cluster.Write) bool { return w.Key == key }) {
		return true
	}
	if stored, exists := t.Store.Get(key); !exists || stored.Withheld {
		return false
	}
	ds, _ := t.Store.Get(objects.WorkloadKey(s.DaemonSet))
	return s.IsListedIn(ds.Body) || s.Shared().IsListedBy(t.Store.All())
}

// MissingSnapshots returns the writes of the snapshots that a version of a DaemonSet lists, and that other hosts may lack.
func (t Transaction) MissingSnapshots(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision, author string) (writes []cluster.Write, _ error) {
	for _, s := range listedSnapshots(ds, history) {
		if t.IsPresent(s) {
			continue
		}
		data, ok := t.read(s)
		if !ok {
			continue // another door may have it; otherwise the pods that need it report the error
		}
		s = s.Shared()
		stored, _ := t.Get(s.Key())
		parent, _ := t.Get(s.BirthKey())
		w, err := s.Write(data, parent.Version.Generation, stored.Version, author, t.Now)
		if err != nil {
			return nil, err
		}
		writes = append(writes, w)
	}
	return writes, nil
}

// CanCompare reports whether this host has the snapshots that tell whether a DaemonSet's ConfigMaps have changed.
func (t Transaction) CanCompare(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision) bool {
	return !slices.ContainsFunc(listedSnapshots(ds, history[max(0, len(history)-1):]), func(s objects.Snapshot) bool {
		_, ok := t.digestOf(s)
		return !ok
	})
}

// listedSnapshots returns the snapshots that a DaemonSet lists, each once, those of the current revision first.
func listedSnapshots(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision) (list []objects.Snapshot) {
	add := func(contents revisionmeta.Contents) {
		for _, name := range contents.Names() {
			if s := snapshotOf(ds, name, contents[name]); s.ID != revisionmeta.Absent && !slices.Contains(list, s) {
				list = append(list, s)
			}
		}
	}
	for _, r := range slices.Backward(history) {
		add(revisionmeta.PinnedOf(r))
	}
	add(skippedContents(ds))
	return list
}

func skippedContents(ds *appsv1.DaemonSet) revisionmeta.Contents {
	return revisionmeta.ParseContents(ds.Annotations[revisionmeta.AnnotationSkipped])
}

func snapshotOf(ds *appsv1.DaemonSet, entry, id string) objects.Snapshot {
	return objects.Snapshot{DaemonSet: types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}, Entry: entry, ID: id}
}

// Current returns the contents of the current revision.
func Current(history []*appsv1.ControllerRevision) revisionmeta.Contents {
	if len(history) == 0 {
		return nil
	}
	return revisionmeta.ContentsOf(history[len(history)-1])
}

// SnapshotKeys returns the store's keys of the snapshots that a pod of a DaemonSet may read.
func SnapshotKeys(daemonSet types.NamespacedName, spec *corev1.PodSpec, revision metav1.Object) (keys []string) {
	contents := revisionmeta.PinnedOf(revision)
	for _, ref := range manifest.PodConfigRefs(daemonSet.Namespace, spec) {
		entry := revisionmeta.EntryOf(ref.Kind, ref.Name)
		if contents[entry] != revisionmeta.Absent {
			keys = append(keys, objects.Snapshot{DaemonSet: daemonSet, Entry: entry, ID: contents[entry]}.Keys()...)
		}
	}
	return keys
}
