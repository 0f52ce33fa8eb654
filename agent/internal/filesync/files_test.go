package filesync_test

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
)

// A file comes to one host after the other. What somebody does to its DaemonSet meanwhile is not undone by a host that gets the file late.
func TestFileOnItsWayUndoesNothing(t *testing.T) {
	const path, extra = "/m/web.yaml", "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: extra}\n"
	setImage := func(t *testing.T, h *agenttest.FleetHost) { // as kubectl rollout undo and set image do: the last-applied annotation stays
		ds := h.DaemonSet("web").DeepCopy()
		ds.Spec.Template.Spec.Containers[0].Image = "busybox:good"
		if _, err := h.Write(cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds}); err != nil {
			t.Error(err)
		}
	}
	for name, test := range map[string]struct {
		before, file string
		meanwhile    func(t *testing.T, h *agenttest.FleetHost)
		want         string
	}{
		"undone": {agenttest.WebOf("busybox:good", ""), agenttest.WebOf("busybox:bad", ""), setImage, "busybox:good"},
		"applied as it was": {agenttest.WebOf("busybox:good", ""), agenttest.WebOf("busybox:bad", ""), func(_ *testing.T, h *agenttest.FleetHost) {
			h.File("/elsewhere.yaml", agenttest.WebOf("busybox:other", "")) // the content before comes back by another way
			h.File("/elsewhere.yaml", agenttest.WebOf("busybox:good", ""))
		}, "busybox:good"},
		"deleted": {agenttest.WebOf("busybox:good", ""), agenttest.WebOf("busybox:bad", ""), func(t *testing.T, h *agenttest.FleetHost) {
			if err := h.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
				t.Error(err)
			}
		}, ""},
		"another object is new": {agenttest.WebOf("busybox:bad", ""), agenttest.WebOf("busybox:bad", "") + extra, setImage, "busybox:good"},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
				first, late := f.Hosts[0], f.Hosts[1]
				agree := func() {
					t.Helper()
					f.Within(10*time.Second, "both have the same", func() bool {
						a, _ := first.Loop.Store.Get("DaemonSet/default/web")
						b, _ := late.Loop.Store.Get("DaemonSet/default/web")
						return a.Version == b.Version
					})
				}
				image := func() string {
					o, ok := late.Loop.Cache.Get(objects.ResourceDaemonSets, "default", "web")
					if !ok || o.GetDeletionTimestamp() != nil {
						return ""
					}
					return o.(*appsv1.DaemonSet).Spec.Template.Spec.Containers[0].Image
				}
				first.File(path, test.before)
				agree()
				late.File(path, test.before)
				first.File(path, test.file)
				test.meanwhile(t, first)
				agree()
				late.File(path, test.file)
				if got := image(); got != test.want {
					t.Errorf("the late file made the image %q, not %q", got, test.want)
				}
				if events := late.EventsOf("ManifestOutdated"); len(events) != 1 {
					t.Errorf("events: %v", events)
				}
				late.File(path, agenttest.WebOf("busybox:new", ""))
				if got := image(); got != "busybox:new" {
					t.Errorf("a new file made the image %q", got)
				}
			})
		})
	}
}

// A file that goes back to what it was, and forth again, is followed, whichever host gets it first.
func TestFileGoesBackAndForth(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		for i, image := range []string{"busybox:1", "busybox:2", "busybox:1", "busybox:2", "busybox:2", "busybox:3", "busybox:1"} {
			f.Hosts[i%2].File("/m/web.yaml", agenttest.WebOf(image, ""))
			f.Within(10*time.Second, image+" is wanted everywhere", func() bool {
				return f.Everywhere(func(h *agenttest.FleetHost) bool {
					o, ok := h.Loop.Cache.Get(objects.ResourceDaemonSets, "default", "web")
					return ok && o.(*appsv1.DaemonSet).Spec.Template.Spec.Containers[0].Image == image
				})
			})
			f.Hosts[(i+1)%2].File("/m/web.yaml", agenttest.WebOf(image, ""))
		}
		for _, h := range f.Hosts {
			if events := h.EventsOf("ManifestOutdated"); len(events) > 0 {
				t.Errorf("events: %v", events)
			}
		}
	})
}

// A file that is put back after its DaemonSet was deleted does not bring that back, and an event says so. Other files stay known.
func TestFileThatIsPutBack(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		files := filesync.NewConsumer(h.Loop.FileSync)
		h.File("/m/a.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n")
		h.File("/m/web.yaml", agenttest.WebOf("busybox:1", ""))
		files.Keep([]string{"/m/a.yaml"})
		if events := h.EventsOf("ManifestRemoved"); len(events) != 1 || !strings.Contains(events[0], "its objects still exist: daemonset/default/web. To delete") {
			t.Errorf("events: %v", events)
		}
		if err := h.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		_, other := files.Applied("/m/a.yaml")
		if _, known := files.Applied("/m/web.yaml"); known || !other {
			t.Errorf("the file that is gone is known: %t, the other one: %t", known, other)
		}
		h.File("/m/web.yaml", agenttest.WebOf("busybox:1", ""))
		if events := h.EventsOf("ManifestOutdated"); len(events) != 1 || len(h.Running()) != 0 {
			t.Errorf("%d containers run, events: %v", len(h.Running()), events)
		}
	})
}

// All hosts hear what is wrong in a host's manifests directory, and when nothing is any more.
func TestFleetHearsOfInvalidManifests(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		shown := func() corev1.NodeCondition {
			o, _ := f.Hosts[0].Loop.Cache.Get(nodes.Resource, "", "host-02")
			return agenttest.ConditionOf(o.(*corev1.Node), manifest.ConditionInvalid)
		}
		f.Hosts[1].After(time.Minute) // what else there was to tell has been told
		files := filesync.NewConsumer(f.Hosts[1].Loop.FileSync)
		began := time.Now()
		files.Report("/m/b.yaml", manifest.Errors{{Source: "/m/b.yaml", Line: 7, Text: "no"}})
		f.Within(10*time.Second, "the other host hears of it", func() bool { return shown().Message == "/m/b.yaml:7: no" })
		files.Report("/m/a.yaml", manifest.Errors{{Source: "/m/a.yaml", Line: 3, Text: "neither"}})
		f.Within(10*time.Second, "and of the next one", func() bool { return shown().Message == "/m/a.yaml:3: neither; /m/b.yaml:7: no" })
		if c := shown(); c.Status != corev1.ConditionTrue || c.LastTransitionTime.Sub(began) > time.Second {
			t.Errorf("%+v", c)
		}
		if ready := agenttest.InLoop(f.Hosts[0].Host, func() corev1.NodeCondition { return f.Hosts[0].Loop.Hosts.Nodes["host-02"].Ready() }); ready.Status != corev1.ConditionTrue {
			t.Errorf("%+v", ready)
		}
		files.Report("/m/a.yaml", nil)
		files.Report("/m/b.yaml", nil)
		f.Within(10*time.Second, "all is well again", func() bool { return shown().Type == "" })
	})
}

// However much is wrong, what others hear of it is short, and names the files.
func TestInvalidManifestsAreToldBriefly(t *testing.T) {
	f := filesync.NewConsumer(nil)
	for i := range 200 {
		f.SetErrors(fmt.Sprintf("%03d.yaml", i), manifest.Errors{{Source: fmt.Sprintf("%03d.yaml", i), Text: strings.Repeat("ü", 5000)}})
	}
	if text := f.ErrorSummary(); len(text) > 5000 || !strings.Contains(text, "…; 197 more errors are in the host's events, including errors in 003.yaml, 004.yaml, ") {
		t.Errorf("%d bytes: %s", len(text), text)
	}
	f = filesync.NewConsumer(nil)
	f.SetErrors("/m/a.yaml", manifest.Errors{{Text: "1"}, {Text: "2"}, {Text: "3"}, {Text: "4"}})
	f.SetErrors("/m/b.yaml", manifest.Errors{{Text: "5"}})
	if text := f.ErrorSummary(); text != ": 1; : 5; : 2; 2 more errors are in the host's events" {
		t.Error(text)
	}
}

// Earlier releases applied a file without its ServiceAccounts and RBAC objects.
func TestObjectsThatAnEarlierReleaseSkippedAreAdded(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		path := filepath.Join(h.Dir, "web.yaml")
		text := agenttest.WebOf("web:1", "") + "---\n{apiVersion: v1, kind: ServiceAccount, metadata: {name: web}}\n"
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		old := manifest.FileChange{Path: path, Hash: sha256.Sum256([]byte(text)), File: manifest.File{Objects: h.Objects(text)[:1]}}
		if err := filesync.NewConsumer(h.Loop.FileSync).Apply(t.Context(), old); err != nil {
			t.Fatal(err)
		}
		h.Apply(agenttest.WebOf("web:2", ""))

		consumer := filesync.NewConsumer(h.Loop.FileSync)
		consumer.SetErrors(path, manifest.Errors{{Source: path, Text: "another file defines it differently"}})
		consumer.Keep([]string{path})
		if _, exists := h.Loop.Cache.Get(corev1.Resource("serviceaccounts"), "default", "web"); exists {
			t.Error("the ServiceAccount of a file with a conflict was created")
		}
		consumer.SetErrors(path, nil)
		consumer.Keep([]string{path})
		if _, exists := h.Loop.Cache.Get(corev1.Resource("serviceaccounts"), "default", "web"); !exists {
			t.Error("the ServiceAccount is missing")
		}
		if image := h.DaemonSet("web").Spec.Template.Spec.Containers[0].Image; image != "web:2" {
			t.Errorf("the DaemonSet was set back to %s", image)
		}
	})
}
