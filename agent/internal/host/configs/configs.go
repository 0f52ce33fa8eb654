// Package configs makes the contents of ConfigMaps a part of the revisions of a DaemonSet with picket.io/restart-on-config. It decides
// which contents a write gets, and changes no state. docs/design/configuration.md has the rule.
package configs

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/revisionmeta"
)

// Transaction is the store as it will be after some writes.
type Transaction struct {
	Store  objects.Getter
	Writes []cluster.Write
}

// Get implements objects.Getter. An object of the writes has only its key, version and content.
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
		return cluster.Object{Key: key, Version: version, Body: w.Body, Deleted: w.Deleted}, true
	}
	return stored, exists
}

// Changes reports whether one of the writes is of an object.
func (t Transaction) Changes(ref manifest.Ref) bool {
	key := objects.Key(ref)
	return slices.ContainsFunc(t.Writes, func(w cluster.Write) bool { return w.Key == key })
}

// read returns the data of a snapshot, also if only a ConfigMap has it that the transaction replaces.
func (t Transaction) read(s objects.Snapshot) (*corev1.ConfigMap, error) {
	if data, err := s.Read(t); err == nil {
		return data, nil
	}
	return s.Read(t.Store)
}

// MissingSnapshots returns the writes of the snapshots that a version of a DaemonSet lists, and that other hosts may lack. That includes
// stored snapshots which the stored version does not list: other hosts may have deleted them already.
func (t Transaction) MissingSnapshots(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision, author string) (writes []cluster.Write, _ error) {
	key := objects.Key(manifest.RefOf(ds))
	before, _ := t.Store.Get(key)
	after, _ := t.Get(key)
	for _, s := range listedSnapshots(ds, history) {
		stored, exists := t.Get(s.Key())
		if exists && !stored.Withheld && s.IsListedIn(before.Body) {
			continue
		}
		data, err := t.read(s)
		if err != nil {
			continue // another door may have it; otherwise the pods that need it report the error
		}
		w, err := s.Write(data, after.Version.Generation, stored.Version, author)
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
		_, err := t.read(s)
		return err != nil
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
		add(revisionmeta.ContentsOf(r))
	}
	add(skippedContents(ds))
	return list
}

func skippedContents(ds *appsv1.DaemonSet) revisionmeta.Contents {
	return revisionmeta.ParseContents(ds.Annotations[revisionmeta.AnnotationSkipped])
}

func snapshotOf(ds *appsv1.DaemonSet, configMap, id string) objects.Snapshot {
	return objects.Snapshot{DaemonSet: types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}, ConfigMap: configMap, ID: id}
}

// Current returns the contents of the current revision.
func Current(history []*appsv1.ControllerRevision) revisionmeta.Contents {
	if len(history) == 0 {
		return nil
	}
	return revisionmeta.ContentsOf(history[len(history)-1])
}

// SnapshotKeys returns the store's keys of the snapshots that a pod of a DaemonSet reads.
func SnapshotKeys(daemonSet types.NamespacedName, spec *corev1.PodSpec, contents revisionmeta.Contents) (keys []string) {
	for _, ref := range manifest.PodConfigRefs(daemonSet.Namespace, spec) {
		if id := contents[ref.Name]; ref.Kind == manifest.KindConfigMap && id != revisionmeta.Absent {
			keys = append(keys, objects.Snapshot{DaemonSet: daemonSet, ConfigMap: ref.Name, ID: id}.Key())
		}
	}
	return keys
}
