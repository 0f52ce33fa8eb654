package store

import (
	"fmt"
	"os"
	goruntime "runtime"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/agent/internal/store/quota"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// A fleet above the limit starts, updates and deletes. It creates nothing, whichever way the object comes.
func TestAFleetAboveTheObjectLimit(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.Settings("1"))
		saved := h.Backup().Objects
		h.StoreUnlimited(quota.MaxObjects, func(name string) manifest.Object { return agenttest.ConfigMapOfSize(name, 1) })
		h.Stop()
		h.Boot()
		h.Apply(agenttest.Settings("a longer value"))
		if err := h.Delete(objects.ResourceConfigMaps, "default", "settings"); err != nil {
			t.Fatal(err)
		}
		if err := h.ChangeNode(func(n *corev1.Node) { n.Spec.Unschedulable = true }); err != nil {
			t.Errorf("cordon: %v", err)
		}
		const want = "the limit is 5000: delete objects"
		create := cache.Write{Resource: objects.ResourceConfigMaps, Namespace: "default", Name: "new", Object: agenttest.ConfigMapOfSize("new", 1), Create: true}
		for _, create.DryRun = range []bool{true, false} {
			if _, err := h.Write(create); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), want) {
				t.Errorf("create, dry run %v: %v", create.DryRun, err)
			}
		}
		if err := h.Do(func() error {
			_, _, err := h.Loop.FileSync.WriteFile("a.yaml", state.AppliedFile{}, h.Objects(agenttest.Settings("2")))
			return err
		}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("manifest file: %v", err)
		}
		if outcomes, told := h.Restore(saved, backup.Options{}); outcomes[backup.Refused] != 1 || !strings.Contains(told, "--ignore-quota") {
			t.Errorf("restore: %v: %s", outcomes, told)
		}
		if outcomes, told := h.Restore(saved, backup.Options{IgnoreQuota: true}); outcomes[backup.Restored] != 1 {
			t.Errorf("restore beyond the limit: %v: %s", outcomes, told)
		}
		for _, name := range []string{"old-0", "old-1"} {
			if err := h.Delete(objects.ResourceConfigMaps, "default", name); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := h.Write(create); err != nil {
			t.Errorf("create below the limit: %v", err)
		}
	})
}

// TestMemoryAtTheLimits prints the heap of a host with as many objects as the limits allow.
func TestMemoryAtTheLimits(t *testing.T) {
	if os.Getenv("PICKET_SOAK") == "" {
		t.Skip("a measurement: set PICKET_SOAK=1")
	}
	heap := func() int {
		var stats goruntime.MemStats
		goruntime.GC()
		goruntime.ReadMemStats(&stats)
		return int(stats.HeapAlloc >> 20)
	}
	measure := func(what string, n int, object func(h *agenttest.Host, name string) manifest.Object) {
		agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
			before := heap()
			h.StoreUnlimited(n, func(name string) manifest.Object { return object(h, name) })
			t.Logf("%d %s: %d MiB", n, what, heap()-before)
		})
	}
	for _, n := range []int{100, quota.MaxObjects} {
		size := quota.MaxBytes / n
		measure(fmt.Sprintf("ConfigMaps of %d bytes", size), n, func(_ *agenttest.Host, name string) manifest.Object { return agenttest.ConfigMapOfSize(name, size) })
	}
	measure("ConfigMaps of 1 byte", quota.MaxObjects, func(_ *agenttest.Host, name string) manifest.Object { return agenttest.ConfigMapOfSize(name, 1) })
	measure("DaemonSets for other hosts", quota.MaxObjects/10, func(h *agenttest.Host, name string) manifest.Object {
		object, _, _ := manifest.Apply(nil, h.Objects(strings.ReplaceAll(agenttest.WebOf("busybox:1", "nodeSelector: {a: b}"), "web", name))[0])
		api.Manage(nil, object, "file:a")
		return object
	})
}
