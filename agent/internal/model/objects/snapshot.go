package objects

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// Snapshot names a private, immutable copy of the data of a ConfigMap or Secret, which revisions of a DaemonSet use. See
// docs/design/rollouts.md.
type Snapshot struct {
	DaemonSet types.NamespacedName
	Entry, ID string // as in revisionmeta.Contents
}

// anyDaemonSet takes the place of the DaemonSet's name in a shared snapshot.
const anyDaemonSet = "*"

// Shared returns the snapshot with the same data that all DaemonSets of the namespace use. Only level 8 has stored others.
func (s Snapshot) Shared() Snapshot {
	s.DaemonSet.Name = anyDaemonSet
	return s
}

// IsShared reports whether the snapshot belongs to no single DaemonSet.
func (s Snapshot) IsShared() bool { return s.DaemonSet.Name == anyDaemonSet }

// Keys returns the keys under which a host may have the snapshot's data.
func (s Snapshot) Keys() []string { return []string{s.Shared().Key(), s.Key()} }

// Key returns the store's key of the snapshot.
func (s Snapshot) Key() string {
	return strings.Join([]string{revisionmeta.KindSnapshot, s.DaemonSet.Namespace, s.DaemonSet.Name, s.Entry, s.ID}, "/")
}

// ParseSnapshotKey is the inverse of Snapshot.Key.
func ParseSnapshotKey(key string) (Snapshot, bool) {
	if !IsSnapshotKey(key) {
		return Snapshot{}, false
	}
	p := strings.Split(key, "/")
	return Snapshot{DaemonSet: types.NamespacedName{Namespace: p[1], Name: p[2]}, Entry: p[3], ID: p[4]}, true
}

// BackupKey returns the key that a stored object has in a backup.
func BackupKey(key string) string {
	if s, ok := ParseSnapshotKey(key); ok && revisionmeta.IsSecret(s.Entry) {
		return revisionmeta.SecretSnapshotInBackup + key
	}
	return key
}

// SnapshotInBackup is ParseSnapshotKey for the result of BackupKey.
func SnapshotInBackup(key string) (Snapshot, bool) {
	return ParseSnapshotKey(strings.TrimPrefix(key, revisionmeta.SecretSnapshotInBackup))
}

// IsSnapshotKey reports whether a key is that of a Snapshot.
func IsSnapshotKey(key string) bool {
	return strings.HasPrefix(key, revisionmeta.KindSnapshot+"/") && strings.Count(key, "/") == 4
}

// SnapshotID returns the ID for the first snapshot of a stored ConfigMap's content.
func SnapshotID(o cluster.Object) string { return hex.EncodeToString(o.Version.Hash[:]) }

// Source returns the ConfigMap or Secret that the snapshot is a copy of.
func (s Snapshot) Source() manifest.Ref {
	kind, name := revisionmeta.SourceOf(s.Entry)
	return manifest.Ref{Kind: kind, Namespace: s.DaemonSet.Namespace, Name: name}
}

// IsListedIn reports whether the stored body of the DaemonSet lists the snapshot. It decodes nothing, so no format can hide a listing.
func (s Snapshot) IsListedIn(daemonSet []byte) bool {
	return bytes.Contains(daemonSet, []byte(revisionmeta.Contents{s.Entry: s.ID}.String()))
}

// IsListedBy reports whether a DaemonSet that may use the snapshot lists it. stored is sorted by key.
func (s Snapshot) IsListedBy(stored []cluster.Object) bool {
	prefix := strings.TrimSuffix(WorkloadKey(s.DaemonSet), anyDaemonSet)
	first, found := slices.BinarySearchFunc(stored, prefix, func(o cluster.Object, key string) int { return cmp.Compare(o.Key, key) })
	if !s.IsShared() {
		return found && s.IsListedIn(stored[first].Body)
	}
	for _, o := range stored[first:] {
		if !strings.HasPrefix(o.Key, prefix) {
			break
		}
		if s.IsListedIn(o.Body) {
			return true
		}
	}
	return false
}

// BirthKey returns the key of the object whose generation is the snapshot's birth: its DaemonSet or, if it is shared, its ConfigMap. A
// host compares the two, so that it keeps a snapshot that arrives before the DaemonSet which lists it.
func (s Snapshot) BirthKey() string {
	if s.IsShared() {
		return Key(s.Source())
	}
	return WorkloadKey(s.DaemonSet)
}

// Write returns the write that stores the snapshot. For birth, see BirthKey. stored is the snapshot's present version, if any.
//
// The generation grows with the time, because a snapshot is deleted without a tombstone. A plain host may still have the record of an
// earlier write without its data. If that record won, no host could send the data.
func (s Snapshot) Write(data *corev1.ConfigMap, birth uint64, stored cluster.Version, author string, now time.Time) (cluster.Write, error) {
	hash, err := hex.DecodeString(s.ID)
	if err != nil || len(hash) != len(Content{}) {
		return cluster.Write{}, fmt.Errorf("%q is not the ID of a snapshot", s.ID)
	}
	body, err := json.Marshal(corev1.ConfigMap{Data: data.Data, BinaryData: data.BinaryData})
	minutes := uint64(max(0, now.Unix()/60))
	version := cluster.Version{Generation: max(birth, stored.Generation+1, minutes), Hash: Content(hash)}
	return cluster.Write{Key: s.Key(), Body: body, Version: &version, Birth: birth, Author: author}, err
}

// Getter reads stored objects.
type Getter interface {
	Get(key string) (cluster.Object, bool)
}

// Find returns the object that has the snapshot's data. Without the snapshot, that is the ConfigMap if it still has the same version.
func (s Snapshot) Find(from Getter) (cluster.Object, bool) {
	for _, key := range s.Keys() {
		if o, ok := from.Get(key); ok && !o.Withheld {
			return o, true
		}
	}
	o, ok := from.Get(Key(s.Source()))
	return o, ok && !o.Withheld && !o.Deleted && SnapshotID(o) == s.ID
}

// DecodeSnapshot returns the data of a snapshot, or of a version of a ConfigMap or Secret. That of a Secret is in BinaryData.
func DecodeSnapshot(o cluster.Object, written Written) (*corev1.ConfigMap, error) {
	if !IsSnapshotKey(o.Key) {
		object, _, err := written.Read(o)
		if secret, ok := object.(*corev1.Secret); ok {
			return &corev1.ConfigMap{BinaryData: secret.Data}, nil
		}
		if data, ok := object.(*corev1.ConfigMap); ok || err != nil {
			return data, err
		}
		return nil, fmt.Errorf("%s is not a ConfigMap", o.Key)
	}
	data := &corev1.ConfigMap{}
	if err := json.Unmarshal(o.Body, data); err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", o.Key, err)
	}
	return data, nil
}

// Read returns the snapshot's data.
func (s Snapshot) Read(from Getter) (*corev1.ConfigMap, error) {
	if o, ok := s.Find(from); ok {
		return DecodeSnapshot(o, nil)
	}
	return nil, fmt.Errorf("this host has not received the revision's snapshot of %s %q: check that a door is reachable, or "+
		"use the current content with picket rollout restart", strings.ToLower(s.Source().Kind), s.Source().Name)
}
