package registry

import (
	"cmp"
	"encoding/json"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/configs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// isCurrentSnapshot reports whether the current revision of a DaemonSet uses a snapshot. A backup does not count the lost snapshot of an
// earlier revision as missing, because no user could make the backup complete again.
func (m *Manager) isCurrentSnapshot(key string) bool {
	s, _ := objects.ParseSnapshotKey(key)
	for name, d := range m.specs.Entries {
		used := objects.Snapshot{DaemonSet: name, Entry: s.Entry, ID: configs.Current(d.Revisions)[s.Entry]}
		if slices.Contains(used.Keys(), key) {
			return true
		}
	}
	return false
}

// isListedSnapshot reports whether a key is that of a snapshot that a DaemonSet lists. stored is sorted by key.
func isListedSnapshot(key string, stored []cluster.Object) bool {
	s, ok := objects.ParseSnapshotKey(key)
	return ok && s.IsListedBy(stored)
}

// restoreSnapshot returns the write of a missing snapshot. Its birth lies ahead, so that hosts keep it until its DaemonSet is restored.
// after are the writes so far.
func (m *Manager) restoreSnapshot(s objects.Snapshot, o backup.Object, after []cluster.Write) (cluster.Write, error) {
	data := &corev1.ConfigMap{}
	if err := cmp.Or(o.Verify(), json.Unmarshal(o.Body, data)); err != nil {
		return cluster.Write{}, err
	}
	tx := m.transaction(after)
	if tx.IsPresent(s) {
		return cluster.Write{}, nil
	}
	s = s.Shared()
	stored, _ := tx.Get(s.Key())
	parent, _ := tx.Get(s.BirthKey())
	return s.Write(data, parent.Version.Generation+1, stored.Version, o.Author, tx.Now)
}

// withoutDerived returns an object as another fleet would store it for the same manifests.
func withoutDerived(object manifest.Object) manifest.Object {
	ds, ok := object.(*appsv1.DaemonSet)
	if !ok {
		return object
	}
	ds = ds.DeepCopy()
	revisionmeta.SetFingerprint(&ds.Spec.Template, "")
	protect.SetCopy(&ds.ObjectMeta, "")
	return ds
}
