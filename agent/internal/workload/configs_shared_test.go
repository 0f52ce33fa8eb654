package workload

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// sharerOn returns another DaemonSet that uses the ConfigMap ship, on one host only.
func sharerOn(name, host string) string {
	text := strings.NewReplacer("name: web", "name: "+name, "app: web", "app: "+name).Replace(webWithConfig("busybox:1", onConfig))
	return strings.Replace(text, "hostNetwork: true", "hostNetwork: true\n      nodeName: "+host, 1) + "\n---\n"
}

func awaitSnapshots(f *agenttest.Fleet, n int) {
	f.T.Helper()
	f.Within(4*time.Minute, fmt.Sprint("all hosts have ", n, " snapshots"), func() bool {
		return f.Everywhere(func(h *agenttest.FleetHost) bool { all, _ := snapshots(h.Host); return all == n })
	})
}

// With a copy for each DaemonSet, the ninth edit would exceed the quota.
func TestManyDaemonSetsShareALargeConfigMap(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		edit := func(n int) {
			h.Apply(strings.Replace(shipConfig(fmt.Sprint(n)), " data: {", " binaryData: {large: "+strings.Repeat("x", 220<<10)+"}, data: {", 1))
			h.After(5 * time.Second)
		}
		edit(0)
		h.Apply(webWithConfig("busybox:1", onConfig))
		for i := range 29 {
			h.Apply(sharerOn(fmt.Sprint("other-", i), "elsewhere"))
		}
		for n := range 14 {
			edit(n + 1)
		}
		expectConfig(h, "1/14/14")
		if all, _ := snapshots(h); all != len(h.Entries()[agenttest.Web].Revisions) {
			t.Errorf("%d snapshots for %d contents", all, len(h.Entries()[agenttest.Web].Revisions))
		}
		undoWeb(h)
		expectConfig(h, "1/13/13")
	})
}

func TestHostsGetOnlyTheSnapshotsThatTheyUse(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door, plain, late := f.Hosts[0], f.Hosts[2], f.Hosts[3]
		door.Apply(shipConfig("a") + sharerOn("web", "host-03") + sharerOn("other", "elsewhere"))
		expectConfig(plain.Host, "1/a/a")
		door.Apply(shipConfig("b"))
		expectConfig(plain.Host, "1/b/b")
		undoWeb(door.Host)
		expectConfig(plain.Host, "1/a/a")
		awaitSnapshots(f, 2)

		f.Net.Partition([]string{"host-03"}, []string{"host-01", "host-02", "host-04"})
		plain.PowerCut()
		plain.Boot()
		expectConfig(plain.Host, "1/a/a")
		f.Net.Heal()

		door.Apply(sharerOn("late", "host-04"))
		expectConfig(late.Host, "1/b/b")
		for _, o := range door.Loop.Store.All() {
			s, ok := objects.ParseSnapshotKey(o.Key)
			if live, _ := door.Loop.Store.Get(objects.Key(s.Source())); ok && door.Loop.Fleet.Grants("host-04", o.Key) != (s.ID == objects.SnapshotID(live)) {
				t.Errorf("a plain host may read exactly the contents of its own DaemonSets, but not so for %s", o.Key)
			}
		}
		for _, step := range []struct {
			deleted string
			left    int
		}{{"other", 2}, {"web", 1}, {"late", 0}} {
			if err := door.Delete(objects.ResourceDaemonSets, "default", step.deleted); err != nil {
				t.Fatal(err)
			}
			door.After(2 * time.Minute)
			awaitSnapshots(f, step.left)
		}
	})
}

// backupOfLevel8 has a snapshot for each DaemonSet. Of two DaemonSets with one ConfigMap, web was rolled back from the content b to a.
func backupOfLevel8(t *testing.T) backup.File {
	t.Helper()
	file, err := backup.Parse([]byte(agenttest.ReadText(t, "testdata/backup-level-8.json")))
	agenttest.MustSucceed(t, err)
	return file
}

func TestSeparateSnapshotsInTheStoreAreMerged(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		var writes []cluster.Write
		for _, o := range backupOfLevel8(t).Objects {
			writes = append(writes, cluster.Write{Key: o.Key, Body: o.Body, Hash: [32]byte(o.Hash), Author: o.Author})
		}
		agenttest.MustSucceed(t, h.Do(func() error { return h.Loop.Commit(writes) }))
		h.Stop()
		h.Boot()
		id := expectConfig(h, "1/a/a")

		h.After(5 * time.Minute)
		if all, _ := snapshots(h); all != 2 {
			t.Errorf("%d snapshots for two contents", all)
		}
		if expectConfig(h, "1/a/a") != id {
			t.Error("the container has restarted")
		}
	})
}

func TestBackupsOfSnapshots(t *testing.T) {
	var shared backup.File
	agenttest.WithHost(t, func(_ *testing.T, h *agenttest.Host) {
		h.Apply(shipConfig("a") + sharerOn("other", "elsewhere") + webWithConfig("busybox:1", onConfig))
		expectConfig(h, "1/a/a")
		h.Apply(shipConfig("b"))
		expectConfig(h, "1/b/b")
		undoWeb(h)
		shared = h.Backup()
	})

	for _, file := range []backup.File{backupOfLevel8(t), shared} {
		agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
			daemonSets := slices.IndexFunc(file.Objects, func(o backup.Object) bool { return strings.HasPrefix(o.Key, "DaemonSet/") })
			for _, request := range [][]backup.Object{file.Objects[:daemonSets], file.Objects[daemonSets:]} {
				if _, refused := h.Restore(request, backup.Options{}); refused != "" {
					t.Fatal(refused)
				}
				h.After(5 * time.Minute) // a slow connection
			}

			expectConfig(h, "1/a/a")
			if all, _ := snapshots(h); all != 2 {
				t.Errorf("%d snapshots for two contents", all)
			}
		})
	}
}
