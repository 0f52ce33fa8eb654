package store

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	goruntime "runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/backup"
)

// helmRevision writes the Secrets of an upgrade as Helm does with --history-max 1.
func helmRevision(h *agenttest.Host, n int) {
	h.T.Helper()
	name := func(n int) string { return fmt.Sprint("sh.helm.release.v1.web.v", n) }
	write := func(n int, status string) {
		secret := &corev1.Secret{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name(n), Labels: map[string]string{"owner": "helm", "status": status}},
			Type:       "helm.sh/release.v1", Data: map[string][]byte{"release": []byte(status + strings.Repeat("x", 2000))},
		}
		w := cache.Write{Resource: objects.ResourceSecrets, Namespace: "default", Name: secret.Name, Object: secret, Create: status == "pending"}
		if _, err := h.Write(w); err != nil {
			h.T.Fatal(err)
		}
	}
	write(n, "pending")
	write(n, "deployed")
	if _, exists := h.Loop.Cache.Get(objects.ResourceSecrets, "default", name(n-1)); exists {
		write(n-1, "superseded")
		if err := h.Delete(objects.ResourceSecrets, "default", name(n-1)); err != nil {
			h.T.Fatal(err)
		}
	}
}

// helmRevisions writes the revisions from first to last, one every two seconds, and waits for the compaction.
func helmRevisions(h *agenttest.Host, first, last int) {
	h.T.Helper()
	for n := first; n <= last; n++ {
		helmRevision(h, n)
		h.After(2 * time.Second)
	}
	h.After(10 * time.Second)
}

func tombstones(h *agenttest.Host) int {
	return len(slices.DeleteFunc(h.Loop.Store.All(), func(o cluster.Object) bool { return !o.Deleted }))
}

func deleteConfigMaps(h *agenttest.Host, names ...string) {
	h.T.Helper()
	for _, name := range names {
		if err := h.Delete(objects.ResourceConfigMaps, "default", name); err != nil {
			h.T.Fatal(err)
		}
	}
}

// Files and backups behave the same after their tombstones are compacted.
func TestCompactionOnOneHost(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.LimitDeleted(2)
		h.Apply(agenttest.NamedConfigMap("kept", "1"))
		h.Apply(agenttest.NamedConfigMap("restored", "1"))
		h.File("/m/a.yaml", agenttest.NamedConfigMap("filed", "1"))
		saved := h.Backup().Objects
		deleteConfigMaps(h, "filed", "restored")
		helmRevisions(h, 1, 20)
		if stored := h.IsStored("ConfigMap/default/restored"); stored || tombstones(h) > 3 || !h.HasConfigMap("kept") {
			t.Errorf("stored %t, %d tombstones, kept %t", stored, tombstones(h), h.HasConfigMap("kept"))
		}
		if h.File("/m/late.yaml", agenttest.NamedConfigMap("filed", "1")); h.HasConfigMap("filed") {
			t.Error("a late file has restored a deleted object")
		}
		if outcomes, told := h.Restore(saved, backup.Options{}); outcomes[backup.Restored] != 2 {
			t.Errorf("restore: %v: %s", outcomes, told)
		}
		helmRevisions(h, 21, 30)
		h.Stop()
		h.Boot()
		if !h.HasConfigMap("restored") || !h.HasConfigMap("filed") || !h.HasConfigMap("kept") {
			t.Error("objects are missing after a restart")
		}
		h.LimitDeleted(2)
		_ = h.Do(func() error { h.Loop.Compactor.Limits.ListSize = 100; return nil })
		helmRevisions(h, 31, 40)
		if events := h.EventsOf("NotForgotten"); tombstones(h) < 10 || len(events) != 1 || !strings.Contains(events[0], "is full") {
			t.Errorf("a full list: %d tombstones, events %q", tombstones(h), events)
		}
	})
}

// A door and a plain host miss deletions whose tombstones are compacted, while the door accepts writes.
func TestLateHostsAfterCompaction(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, late, plain := f.Hosts[0], f.Hosts[1], f.Add("host-03", false)
		f.Within(time.Minute, "all hosts are ready", f.AllReady)
		one.LimitDeleted(2)
		for _, name := range []string{"deleted", "recreated", "edited", "rescued"} {
			one.Apply(agenttest.NamedConfigMap(name, "1"))
		}
		one.Apply(agenttest.WebOf("busybox", ""))
		f.Within(time.Minute, "web runs", func() bool { return f.SameStores() && late.WebReady(3, 3) && plain.WebReady(3, 3) })
		plain.Kill()
		f.Net.Partition([]string{"host-01"}, []string{"host-02"})
		late.Apply(agenttest.NamedConfigMap("edited", "late"))
		late.Apply(agenttest.NamedConfigMap("rescued", "late"))
		late.Apply(agenttest.NamedConfigMap("created", "late"))
		one.Apply(agenttest.NamedConfigMap("deleted", "2"))
		one.Apply(agenttest.NamedConfigMap("edited", "2"))
		deleteConfigMaps(one.Host, "deleted", "recreated", "edited", "rescued")
		if err := one.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		one.After(time.Second)
		helmRevisions(one.Host, 1, 6)
		if one.IsStored("DaemonSet/default/web") || one.IsStored("ConfigMap/default/recreated") {
			t.Error("the tombstones were not compacted")
		}
		one.Apply(agenttest.NamedConfigMap("recreated", "2"))
		f.Net.Heal()
		plain.Boot()
		f.Within(2*time.Minute, "the hosts agree, and web has stopped", func() bool {
			return f.SameStores() && f.Everywhere(func(h *agenttest.FleetHost) bool { return len(h.Running()) == 0 })
		})
		late.After(time.Minute)
		for name, want := range map[string]struct {
			exists bool
			report string
		}{
			"deleted": {}, "recreated": {exists: true}, "created": {exists: true},
			"edited": {report: "was deleted on another host"}, "rescued": {true, "To delete the object again"},
		} {
			report := one.LossOf(name) + late.LossOf(name) + plain.LossOf(name)
			if one.HasConfigMap(name) != want.exists || late.HasConfigMap(name) != want.exists || !strings.Contains(report, want.report) || want.report == "" && report != "" {
				t.Errorf("%s: exists %t and %t, report %q; want %+v", name, one.HasConfigMap(name), late.HasConfigMap(name), report, want)
			}
		}
	})
}

// A door returns from a disk image that has an object whose deletion is compacted.
func TestRestoredDiskAfterCompaction(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		one.LimitDeleted(2)
		two.Apply(agenttest.NamedConfigMap("deleted", "1"))
		two.Apply(agenttest.NamedConfigMap("kept", "1"))
		f.Within(time.Minute, "the hosts agree", func() bool { return f.SameStores() && one.HasConfigMap("deleted") })
		path := two.Loop.Fleet.DB.Path()
		two.Kill()
		image, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		two.Boot()
		deleteConfigMaps(one.Host, "deleted")
		f.Within(time.Minute, "the deletion arrives", func() bool { return !two.HasConfigMap("deleted") })
		two.Kill()
		if helmRevisions(one.Host, 1, 6); one.IsStored("ConfigMap/default/deleted") {
			t.Error("the tombstone was not compacted")
		}
		if err := os.WriteFile(path, image, 0o600); err != nil {
			t.Fatal(err)
		}
		two.Boot()
		f.Within(2*time.Minute, "the hosts agree", func() bool { return f.SameStores() && !two.HasConfigMap("deleted") })
		report := two.LossOf("kept") + two.LossOf("deleted")
		if !f.Everywhere(func(h *agenttest.FleetHost) bool { return h.HasConfigMap("kept") && !h.HasConfigMap("deleted") }) || report != "" {
			t.Errorf("the deleted object is back, or the other object is lost: %s", report)
		}
	})
}

// A door misses both the creation and the deletion of ConfigMaps, and learns of them only from the list. Its view of a DaemonSet that
// references one of them follows, and it reports its manifest file that has the other one.
func TestObjectsKnownOnlyFromTheList(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, late := f.Hosts[0], f.Hosts[1]
		one.LimitDeleted(2)
		one.Apply(agenttest.WebWithSettings("busybox:1", ""))
		f.Within(time.Minute, "the hosts agree", f.SameStores)
		one.After(time.Minute)
		f.Net.Partition([]string{"host-01"}, []string{"host-02"})
		const filed = "filed, namespace: kube-system" // its removal would refresh the views of its namespace
		path, text := filepath.Join(t.TempDir(), "a.yaml"), agenttest.NamedConfigMap(filed, "late")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		late.File(path, text)
		one.Apply(agenttest.Settings("1"))
		one.Apply(agenttest.NamedConfigMap(filed, "1"))
		deleteConfigMaps(one.Host, "settings")
		if err := one.Delete(objects.ResourceConfigMaps, "kube-system", "filed"); err != nil {
			t.Fatal(err)
		}
		one.After(time.Second)
		if helmRevisions(one.Host, 1, 6); one.IsStored("ConfigMap/default/settings") {
			t.Error("the tombstone was not compacted")
		}
		one.After(2 * time.Minute)
		// The list arrives by itself: other changes would also refresh the view.
		for _, o := range one.Loop.Store.All() {
			if cluster.IsDeletionList(o.Key) {
				if _, err := late.Loop.Store.Merge(o); err != nil {
					t.Fatal(err)
				}
			}
		}
		changes := func(h *agenttest.FleetHost) uint64 {
			web := types.NamespacedName{Namespace: "default", Name: "web"}
			return agenttest.InLoop(h.Host, func() uint64 { return h.Loop.Specs.Entries[web].Common.Changes })
		}
		f.Within(20*time.Second, "the views agree", func() bool { return changes(late) == 2 && changes(one) == 2 })
		f.Net.Heal()
		f.Within(2*time.Minute, "the loss is reported", func() bool { return f.SameStores() && late.LossOf("filed") != "" })
		filesync.NewConsumer(late.Loop.FileSync).Keep([]string{path})
		f.Within(time.Minute, "the file is reported", func() bool {
			message := agenttest.InLoop(late.Host, func() string { return late.Loop.Node.Report.Problems[manifest.ConditionOutdated].Message })
			return strings.Contains(message, "a.yaml: configmap/kube-system/filed was deleted. ")
		})
	})
}

// Deletion lists apply only to the keys of users.
func TestSystemKeysAreNotUserKeys(t *testing.T) {
	web := types.NamespacedName{Namespace: "default", Name: "web"}
	for _, key := range []string{objects.LevelKey, objects.HashKey, nodes.Key("host-01"), objects.ExclusionKey(web, "host-01"), "Revocation//a"} {
		if objects.IsUserKey(key) {
			t.Errorf("a deletion list can delete %s", key)
		}
	}
}

// TestCostOfDeletedObjects prints what remains of Helm revisions on a door, with and without compaction.
func TestCostOfDeletedObjects(t *testing.T) {
	if os.Getenv("PICKET_SOAK") == "" {
		t.Skip("a measurement: set PICKET_SOAK=1")
	}
	t.Run("compacted", func(t *testing.T) { agenttest.WithHost(t, measureRevisions) })
	t.Run("kept", func(t *testing.T) {
		agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
			h.LimitDeleted(math.MaxInt32)
			measureRevisions(t, h)
		})
	})
}

func measureRevisions(t *testing.T, h *agenttest.Host) {
	measure := func() (heap, used, file float64) {
		h.After(20 * time.Minute)
		h.Loop.Cache.Expire() // a periodic task of the agent
		var stats goruntime.MemStats
		goruntime.GC()
		goruntime.GC()
		goruntime.ReadMemStats(&stats)
		db := h.Loop.Fleet.DB
		_ = db.View(func(tx *bbolt.Tx) error { file = float64(tx.Size()); return nil })
		return float64(stats.HeapAlloc) / 1e6, (file - float64(db.Stats().FreeAlloc)) / 1e6, file / 1e6
	}
	helmRevision(h, 0)
	before, _, _ := measure()
	for n := 1; n <= 5000; n++ {
		helmRevision(h, n)
		if h.After(100 * time.Millisecond); n == 1000 || n == 5000 {
			heap, used, file := measure()
			t.Logf("%d revisions: %.2f MB more heap, %.2f MB in use in a state file of %.1f MB", n, heap-before, used, file)
		}
	}
}
