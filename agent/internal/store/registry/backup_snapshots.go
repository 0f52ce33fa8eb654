package registry

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/backup"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/host/configs"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/revisionmeta"
)

// isBackedUpSnapshot reports whether an object is a snapshot that its DaemonSet lists. The lost snapshot of an earlier revision does not
// count, because no user could make the backup complete again.
func (m *Manager) isBackedUpSnapshot(o cluster.Object) bool {
	s, ok := objects.ParseSnapshotKey(o.Key)
	d, known := m.specs.Entries[s.DaemonSet]
	ds, _ := m.Store.Get(objects.WorkloadKey(s.DaemonSet))
	return ok && s.IsListedIn(ds.Body) && (!o.Withheld || known && configs.Current(d.Revisions)[s.ConfigMap] == s.ID)
}

// isListedSnapshot reports whether a key is that of a snapshot whose DaemonSet lists it. stored is sorted by key.
func isListedSnapshot(key string, stored []cluster.Object) bool {
	s, ok := objects.ParseSnapshotKey(key)
	if !ok {
		return false
	}
	i, found := slices.BinarySearchFunc(stored, objects.WorkloadKey(s.DaemonSet), func(o cluster.Object, key string) int { return cmp.Compare(o.Key, key) })
	return found && s.IsListedIn(stored[i].Body)
}

// restoreSnapshot returns the write of a missing snapshot. Hosts keep it at least until the next version of its DaemonSet.
func (m *Manager) restoreSnapshot(s objects.Snapshot, o backup.Object) (cluster.Write, error) {
	data := &corev1.ConfigMap{}
	if err := cmp.Or(m.checkSnapshotLevel(true), o.Verify(), json.Unmarshal(o.Body, data)); err != nil {
		return cluster.Write{}, err
	}
	stored, exists := m.Store.Get(o.Key)
	if exists && !stored.Withheld && m.isBackedUpSnapshot(stored) {
		return cluster.Write{}, nil
	}
	ds, _ := m.Store.Get(objects.WorkloadKey(s.DaemonSet))
	return s.Write(data, ds.Version.Generation+1, stored.Version, o.Author)
}

// checkSnapshotLevel rejects snapshots while hosts may run a release whose pods read the ConfigMaps themselves.
func (m *Manager) checkSnapshotLevel(needed bool) error {
	if !needed || fleetlevel.Level8.EnabledAt(m.Fleet.Level()) {
		return nil
	}
	return errors.New("snapshots of ConfigMaps cannot be restored, because " + fleetlevel.Sum(m.Fleet.Level(), hosts.Releases(m.hosts)).Unfinished())
}

// withoutFingerprint returns an object as another fleet would store it for the same manifests.
func withoutFingerprint(object manifest.Object) manifest.Object {
	ds, ok := object.(*appsv1.DaemonSet)
	if !ok {
		return object
	}
	ds = ds.DeepCopy()
	revisionmeta.SetFingerprint(&ds.Spec.Template, "")
	return ds
}
