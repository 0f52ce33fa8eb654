package objects

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/revisionmeta"
)

// Snapshot names a private, immutable copy of a ConfigMap's data, which revisions of one DaemonSet use. See docs/design/configuration.md.
type Snapshot struct {
	DaemonSet     types.NamespacedName
	ConfigMap, ID string
}

// Key returns the store's key of the snapshot.
func (s Snapshot) Key() string {
	return strings.Join([]string{revisionmeta.KindSnapshot, s.DaemonSet.Namespace, s.DaemonSet.Name, s.ConfigMap, s.ID}, "/")
}

// ParseSnapshotKey is the inverse of Snapshot.Key.
func ParseSnapshotKey(key string) (Snapshot, bool) {
	if !IsSnapshotKey(key) {
		return Snapshot{}, false
	}
	p := strings.Split(key, "/")
	return Snapshot{DaemonSet: types.NamespacedName{Namespace: p[1], Name: p[2]}, ConfigMap: p[3], ID: p[4]}, true
}

// IsSnapshotKey reports whether a key is that of a Snapshot.
func IsSnapshotKey(key string) bool {
	return strings.HasPrefix(key, revisionmeta.KindSnapshot+"/") && strings.Count(key, "/") == 4
}

// SnapshotID returns the ID for the first snapshot of a stored ConfigMap's content.
func SnapshotID(o cluster.Object) string { return hex.EncodeToString(o.Version.Hash[:]) }

// Source returns the ConfigMap that the snapshot is a copy of.
func (s Snapshot) Source() manifest.Ref {
	return manifest.Ref{Kind: manifest.KindConfigMap, Namespace: s.DaemonSet.Namespace, Name: s.ConfigMap}
}

// IsListedIn reports whether the stored body of the DaemonSet lists the snapshot. It decodes nothing, so no format can hide a listing.
func (s Snapshot) IsListedIn(daemonSet []byte) bool {
	return bytes.Contains(daemonSet, []byte(revisionmeta.Contents{s.ConfigMap: s.ID}.String()))
}

// Write returns the write that stores the snapshot. Its birth is the generation of the DaemonSet that begins to list it, so that a host with
// an earlier version of the DaemonSet accepts it. stored is the snapshot's present version, if any.
func (s Snapshot) Write(data *corev1.ConfigMap, birth uint64, stored cluster.Version, author string) (cluster.Write, error) {
	hash, err := hex.DecodeString(s.ID)
	if err != nil || len(hash) != len(Content{}) {
		return cluster.Write{}, fmt.Errorf("%q is not the ID of a snapshot", s.ID)
	}
	body, err := json.Marshal(corev1.ConfigMap{Data: data.Data, BinaryData: data.BinaryData})
	version := cluster.Version{Generation: max(birth, stored.Generation+1), Hash: Content(hash)}
	return cluster.Write{Key: s.Key(), Body: body, Version: &version, Birth: birth, Author: author}, err
}

// Getter reads stored objects.
type Getter interface {
	Get(key string) (cluster.Object, bool)
}

// Read returns the snapshot's data. Without the snapshot, it reads the ConfigMap if that still has the same version.
func (s Snapshot) Read(from Getter) (*corev1.ConfigMap, error) {
	if o, ok := from.Get(s.Key()); ok && !o.Withheld {
		data := &corev1.ConfigMap{}
		if err := json.Unmarshal(o.Body, data); err != nil {
			return nil, fmt.Errorf("cannot read the snapshot of configmap %q: %w", s.ConfigMap, err)
		}
		return data, nil
	}
	if o, ok := from.Get(Key(s.Source())); ok && !o.Withheld && SnapshotID(o) == s.ID {
		object, _, err := Read(o)
		if data, ok := object.(*corev1.ConfigMap); ok || err != nil {
			return data, err
		}
	}
	return nil, fmt.Errorf("this host has not received the revision's snapshot of configmap %q: check that a door is reachable, or "+
		"use the current content with picket rollout restart", s.ConfigMap)
}
