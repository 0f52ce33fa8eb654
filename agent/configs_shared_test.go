package agent

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/backup"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// sharerOn returns another DaemonSet that uses the ConfigMap ship, on one host only.
func sharerOn(name, host string) string {
	text := strings.NewReplacer("name: web", "name: "+name, "app: web", "app: "+name).Replace(webWithConfig("busybox:1", onConfig))
	return strings.Replace(text, "hostNetwork: true", "hostNetwork: true\n      nodeName: "+host, 1) + "\n---\n"
}

func (h *testHost) setLevel(level fleetlevel.Features) {
	h.t.Helper()
	if err := h.do(func() error { return h.loop.levels.UpgradeFormatLevel(uint(level), "tester") }); err != nil {
		h.t.Fatal(err)
	}
}

func (f *testFleet) awaitSnapshots(n int) {
	f.t.Helper()
	f.within(4*time.Minute, fmt.Sprint("all hosts have ", n, " snapshots"), func() bool {
		return f.everywhere(func(h *fleetHost) bool { all, _ := h.snapshots(); return all == n })
	})
}

// With a copy for each DaemonSet, the ninth edit would exceed the quota.
func TestManyDaemonSetsShareALargeConfigMap(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withUpgradedHost(t, func(t *testing.T, h *testHost) {
		edit := func(n int) {
			h.apply(strings.Replace(shipConfig(fmt.Sprint(n)), " data: {", " binaryData: {large: "+strings.Repeat("x", 220<<10)+"}, data: {", 1))
			h.after(5 * time.Second)
		}
		edit(0)
		h.apply(webWithConfig("busybox:1", onConfig))
		for i := range 29 {
			h.apply(sharerOn(fmt.Sprint("other-", i), "elsewhere"))
		}
		for n := range 14 {
			edit(n + 1)
		}
		h.expectConfig("1/14/14")
		if all, _ := h.snapshots(); all != len(h.entries()[web].Revisions) {
			t.Errorf("%d snapshots for %d contents", all, len(h.entries()[web].Revisions))
		}
		h.undoWeb()
		h.expectConfig("1/13/13")
	})
}

func TestFinishingTheUpgradeMergesSnapshots(t *testing.T) {
	longtest.SkipIfShort(t)
	withPlainHosts(t, false, func(t *testing.T, f *testFleet) {
		door, plain, late := f.hosts[0], f.hosts[2], f.hosts[3]
		door.setLevel(fleetlevel.Level8)
		door.apply(shipConfig("a") + sharerOn("web", "host-03") + sharerOn("other", "elsewhere"))
		plain.expectConfig("1/a/a")
		door.apply(shipConfig("b"))
		plain.expectConfig("1/b/b")
		door.undoWeb()
		id := plain.expectConfig("1/a/a")
		f.awaitSnapshots(4)

		f.raise()
		f.awaitSnapshots(2)
		if plain.expectConfig("1/a/a") != id {
			t.Error("finishing the upgrade has restarted the container")
		}
		f.net.Partition([]string{"host-03"}, []string{"host-01", "host-02", "host-04"})
		plain.powerCut()
		plain.boot()
		plain.expectConfig("1/a/a")
		f.net.Heal()

		door.apply(sharerOn("late", "host-04"))
		late.expectConfig("1/b/b")
		for _, o := range door.loop.Store.All() {
			s, ok := objects.ParseSnapshotKey(o.Key)
			if live, _ := door.loop.Store.Get(objects.Key(s.Source())); ok && door.loop.Fleet.Grants("host-04", o.Key) != (s.ID == objects.SnapshotID(live)) {
				t.Errorf("a plain host may read exactly the contents of its own DaemonSets, but not so for %s", o.Key)
			}
		}
		for _, step := range []struct {
			deleted string
			left    int
		}{{"other", 2}, {"web", 1}, {"late", 0}} {
			if err := door.delete(objects.ResourceDaemonSets, "default", step.deleted); err != nil {
				t.Fatal(err)
			}
			door.after(2 * time.Minute)
			f.awaitSnapshots(step.left)
		}
	})
}

func TestBackupsOfSnapshotsAcrossLevels(t *testing.T) {
	var separate, shared backup.File
	withHost(t, func(_ *testing.T, h *testHost) {
		h.setLevel(fleetlevel.Level8)
		h.apply(shipConfig("a") + sharerOn("other", "elsewhere") + webWithConfig("busybox:1", onConfig))
		h.expectConfig("1/a/a")
		h.apply(shipConfig("b"))
		h.expectConfig("1/b/b")
		h.undoWeb()
		separate = h.backup()
		h.setLevel(fleetlevel.Level9)
		h.after(3 * time.Minute)
		shared = h.backup()
	})
	for _, file := range []backup.File{separate, shared} {
		withUpgradedHost(t, func(t *testing.T, h *testHost) {
			daemonSets := slices.IndexFunc(file.Objects, func(o backup.Object) bool { return strings.HasPrefix(o.Key, "DaemonSet/") })
			for _, request := range [][]backup.Object{file.Objects[:daemonSets], file.Objects[daemonSets:]} {
				if _, refused := h.restore(request, backup.Options{}); refused != "" {
					t.Fatal(refused)
				}
				h.after(5 * time.Minute) // a slow connection
			}
			h.expectConfig("1/a/a")
			if all, _ := h.snapshots(); all != 2 {
				t.Errorf("%d snapshots for two contents", all)
			}
		})
	}
	withHost(t, func(t *testing.T, h *testHost) {
		h.setLevel(fleetlevel.Level8)
		if _, refused := h.restore(shared.Objects, backup.Options{}); !strings.Contains(refused, "snapshots of ConfigMaps cannot be restored") {
			t.Errorf("a fleet whose upgrade is not finished: %s", refused)
		}
	})
}
