package agent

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

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/backup"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
)

// helmRevision writes the Secrets of an upgrade as Helm does with --history-max 1.
func (h *testHost) helmRevision(n int) {
	h.t.Helper()
	name := func(n int) string { return fmt.Sprint("sh.helm.release.v1.web.v", n) }
	write := func(n int, status string) {
		secret := &corev1.Secret{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name(n), Labels: map[string]string{"owner": "helm", "status": status}},
			Type:       "helm.sh/release.v1", Data: map[string][]byte{"release": []byte(status + strings.Repeat("x", 2000))},
		}
		w := api.Write{Resource: objects.ResourceSecrets, Namespace: "default", Name: secret.Name, Object: secret, Create: status == "pending"}
		if _, err := h.write(w); err != nil {
			h.t.Fatal(err)
		}
	}
	write(n, "pending")
	write(n, "deployed")
	if _, exists := h.loop.Cache.Get(objects.ResourceSecrets, "default", name(n-1)); exists {
		write(n-1, "superseded")
		if err := h.delete(objects.ResourceSecrets, "default", name(n-1)); err != nil {
			h.t.Fatal(err)
		}
	}
}

// helmRevisions writes the revisions from first to last, one every two seconds, and waits for the compaction.
func (h *testHost) helmRevisions(first, last int) {
	h.t.Helper()
	for n := first; n <= last; n++ {
		h.helmRevision(n)
		h.after(2 * time.Second)
	}
	h.after(10 * time.Second)
}

func (h *testHost) limitDeleted(tombstones int) {
	_ = h.do(func() error {
		h.loop.compactor.Limits.Tombstones = tombstones
		return nil
	})
}

func (h *testHost) isStored(key string) bool {
	return slices.ContainsFunc(h.loop.Store.All(), func(o cluster.Object) bool { return o.Key == key })
}

func (h *testHost) tombstones() int {
	return len(slices.DeleteFunc(h.loop.Store.All(), func(o cluster.Object) bool { return !o.Deleted }))
}

func (h *testHost) hasConfigMap(name string) bool {
	_, ok := h.loop.Cache.Get(objects.ResourceConfigMaps, "default", name)
	return ok
}

func (h *testHost) deleteConfigMaps(names ...string) {
	h.t.Helper()
	for _, name := range names {
		if err := h.delete(objects.ResourceConfigMaps, "default", name); err != nil {
			h.t.Fatal(err)
		}
	}
}

func namedConfigMap(name, value string) string {
	return strings.Replace(settings(value), "settings", name, 1)
}

// sameStores reports whether all running hosts have the same versions, and no lost write is pending.
func (f *testFleet) sameStores() bool {
	return f.everywhere(func(h *fleetHost) bool {
		return len(h.loop.Store.Lost()) == 0 && slices.EqualFunc(h.loop.Store.All(), f.hosts[0].loop.Store.All(), func(a, b cluster.Object) bool {
			return a.Key == b.Key && a.Version == b.Version
		})
	})
}

// lossOf returns the host's report of a lost write of a ConfigMap.
func (h *testHost) lossOf(name string) string {
	for line := range strings.Lines(inLoop(h, func() string { return h.loop.conflicts.Overwrites.Message() })) {
		if strings.Contains(line, "/"+name+" ") {
			return line
		}
	}
	return ""
}

// Tombstones are compacted only after the upgrade is finished. Files and backups behave as before.
func TestCompactionOnOneHost(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.limitDeleted(2)
		h.apply(namedConfigMap("kept", "1"))
		h.apply(namedConfigMap("restored", "1"))
		h.file("/m/a.yaml", namedConfigMap("filed", "1"))
		saved := h.backup().Objects
		h.deleteConfigMaps("filed", "restored")
		h.helmRevisions(1, 5)
		if fleetlevel.Level7.EnabledAt(h.loop.Fleet.Level()) || h.tombstones() != 6 {
			t.Fatalf("%d tombstones at level %d", h.tombstones(), h.loop.Fleet.Level())
		}
		h.loop.Fleet.RaiseLevel(fleetlevel.Known)
		h.after(10 * time.Minute)
		h.helmRevisions(6, 20)
		if stored := h.isStored("ConfigMap/default/restored"); stored || h.tombstones() > 3 || !h.hasConfigMap("kept") {
			t.Errorf("stored %t, %d tombstones, kept %t", stored, h.tombstones(), h.hasConfigMap("kept"))
		}
		if h.file("/m/late.yaml", namedConfigMap("filed", "1")); h.hasConfigMap("filed") {
			t.Error("a late file has restored a deleted object")
		}
		if outcomes, told := h.restore(saved, backup.Options{}); outcomes[backup.Restored] != 2 {
			t.Errorf("restore: %v: %s", outcomes, told)
		}
		h.helmRevisions(21, 30)
		h.stop()
		h.boot()
		if !h.hasConfigMap("restored") || !h.hasConfigMap("filed") || !h.hasConfigMap("kept") {
			t.Error("objects are missing after a restart")
		}
		h.loop.Fleet.RaiseLevel(fleetlevel.Known)
		h.limitDeleted(2)
		_ = h.do(func() error { h.loop.compactor.Limits.ListSize = 100; return nil })
		h.helmRevisions(31, 40)
		if events := h.eventsOf("NotForgotten"); h.tombstones() < 10 || len(events) != 1 || !strings.Contains(events[0], "is full") {
			t.Errorf("a full list: %d tombstones, events %q", h.tombstones(), events)
		}
	})
}

// A door and a plain host miss deletions whose tombstones are compacted, while the door accepts writes.
func TestLateHostsAfterCompaction(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		one, late, plain := f.hosts[0], f.hosts[1], f.add("host-03", false)
		f.within(time.Minute, "all hosts are ready", f.allReady)
		f.raise()
		one.limitDeleted(2)
		for _, name := range []string{"deleted", "recreated", "edited", "rescued"} {
			one.apply(namedConfigMap(name, "1"))
		}
		one.apply(webOf("busybox", ""))
		f.within(time.Minute, "web runs", func() bool { return f.sameStores() && late.webReady(3, 3) && plain.webReady(3, 3) })
		plain.kill()
		f.net.Partition([]string{"host-01"}, []string{"host-02"})
		late.apply(namedConfigMap("edited", "late"))
		late.apply(namedConfigMap("rescued", "late"))
		late.apply(namedConfigMap("created", "late"))
		one.apply(namedConfigMap("deleted", "2"))
		one.apply(namedConfigMap("edited", "2"))
		one.deleteConfigMaps("deleted", "recreated", "edited", "rescued")
		if err := one.delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		one.after(time.Second)
		one.helmRevisions(1, 6)
		if one.isStored("DaemonSet/default/web") || one.isStored("ConfigMap/default/recreated") {
			t.Error("the tombstones were not compacted")
		}
		one.apply(namedConfigMap("recreated", "2"))
		f.net.Heal()
		plain.boot()
		f.within(2*time.Minute, "the hosts agree, and web has stopped", func() bool {
			return f.sameStores() && f.everywhere(func(h *fleetHost) bool { return len(h.running()) == 0 })
		})
		late.after(time.Minute)
		for name, want := range map[string]struct {
			exists bool
			report string
		}{
			"deleted": {}, "recreated": {exists: true}, "created": {exists: true},
			"edited": {report: "was deleted on another host"}, "rescued": {true, "To delete the object again"},
		} {
			report := one.lossOf(name) + late.lossOf(name) + plain.lossOf(name)
			if one.hasConfigMap(name) != want.exists || late.hasConfigMap(name) != want.exists || !strings.Contains(report, want.report) || want.report == "" && report != "" {
				t.Errorf("%s: exists %t and %t, report %q; want %+v", name, one.hasConfigMap(name), late.hasConfigMap(name), report, want)
			}
		}
	})
}

// A door returns from a disk image that has an object whose deletion is compacted.
func TestRestoredDiskAfterCompaction(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		one, two := f.hosts[0], f.hosts[1]
		f.raise()
		one.limitDeleted(2)
		two.apply(namedConfigMap("deleted", "1"))
		two.apply(namedConfigMap("kept", "1"))
		f.within(time.Minute, "the hosts agree", func() bool { return f.sameStores() && one.hasConfigMap("deleted") })
		path := two.loop.Fleet.DB.Path()
		two.kill()
		image, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		two.boot()
		one.deleteConfigMaps("deleted")
		f.within(time.Minute, "the deletion arrives", func() bool { return !two.hasConfigMap("deleted") })
		two.kill()
		if one.helmRevisions(1, 6); one.isStored("ConfigMap/default/deleted") {
			t.Error("the tombstone was not compacted")
		}
		if err := os.WriteFile(path, image, 0o600); err != nil {
			t.Fatal(err)
		}
		two.boot()
		f.within(2*time.Minute, "the hosts agree", func() bool { return f.sameStores() && !two.hasConfigMap("deleted") })
		report := two.lossOf("kept") + two.lossOf("deleted")
		if !f.everywhere(func(h *fleetHost) bool { return h.hasConfigMap("kept") && !h.hasConfigMap("deleted") }) || report != "" {
			t.Errorf("the deleted object is back, or the other object is lost: %s", report)
		}
	})
}

// A door misses both the creation and the deletion of ConfigMaps, and learns of them only from the list. Its view of a DaemonSet that
// references one of them follows, and it reports its manifest file that has the other one.
func TestObjectsKnownOnlyFromTheList(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		one, late := f.hosts[0], f.hosts[1]
		f.raise()
		one.limitDeleted(2)
		one.apply(webWithSettings("busybox:1", ""))
		f.within(time.Minute, "the hosts agree", f.sameStores)
		one.after(time.Minute)
		f.net.Partition([]string{"host-01"}, []string{"host-02"})
		const filed = "filed, namespace: kube-system" // its removal would refresh the views of its namespace
		path, text := filepath.Join(t.TempDir(), "a.yaml"), namedConfigMap(filed, "late")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		late.file(path, text)
		one.apply(settings("1"))
		one.apply(namedConfigMap(filed, "1"))
		one.deleteConfigMaps("settings")
		if err := one.delete(objects.ResourceConfigMaps, "kube-system", "filed"); err != nil {
			t.Fatal(err)
		}
		one.after(time.Second)
		if one.helmRevisions(1, 6); one.isStored("ConfigMap/default/settings") {
			t.Error("the tombstone was not compacted")
		}
		one.after(2 * time.Minute)
		// The list arrives by itself: other changes would also refresh the view.
		for _, o := range one.loop.Store.All() {
			if cluster.IsDeletionList(o.Key) {
				if _, err := late.loop.Store.Merge(o); err != nil {
					t.Fatal(err)
				}
			}
		}
		changes := func(h *fleetHost) uint64 {
			web := types.NamespacedName{Namespace: "default", Name: "web"}
			return inLoop(h.testHost, func() uint64 { return h.loop.specs.Entries[web].Common.Changes })
		}
		f.within(20*time.Second, "the views agree", func() bool { return changes(late) == 2 && changes(one) == 2 })
		f.net.Heal()
		f.within(2*time.Minute, "the loss is reported", func() bool { return f.sameStores() && late.lossOf("filed") != "" })
		filesync.NewConsumer(late.loop.fileSync).Keep([]string{path})
		f.within(time.Minute, "the file is reported", func() bool {
			message := inLoop(late.testHost, func() string { return late.loop.Node.Report.Problems[manifest.ConditionOutdated].Message })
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
	t.Run("compacted", func(t *testing.T) { withHost(t, measureRevisions) })
	t.Run("kept", func(t *testing.T) {
		withHost(t, func(t *testing.T, h *testHost) {
			h.limitDeleted(math.MaxInt32)
			measureRevisions(t, h)
		})
	})
}

func measureRevisions(t *testing.T, h *testHost) {
	h.loop.Fleet.RaiseLevel(fleetlevel.Known)
	measure := func() (heap, used, file float64) {
		h.after(20 * time.Minute)
		h.loop.Cache.Expire() // a periodic task of the agent
		var stats goruntime.MemStats
		goruntime.GC()
		goruntime.GC()
		goruntime.ReadMemStats(&stats)
		db := h.loop.Fleet.DB
		_ = db.View(func(tx *bbolt.Tx) error { file = float64(tx.Size()); return nil })
		return float64(stats.HeapAlloc) / 1e6, (file - float64(db.Stats().FreeAlloc)) / 1e6, file / 1e6
	}
	h.helmRevision(0)
	before, _, _ := measure()
	for n := 1; n <= 5000; n++ {
		h.helmRevision(n)
		if h.after(100 * time.Millisecond); n == 1000 || n == 5000 {
			heap, used, file := measure()
			t.Logf("%d revisions: %.2f MB more heap, %.2f MB in use in a state file of %.1f MB", n, heap-before, used, file)
		}
	}
}
