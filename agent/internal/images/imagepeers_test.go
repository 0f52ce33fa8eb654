package images

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/images/imageshare"
	"github.com/picketd/picket/agent/internal/images/tags"
	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// Hosts get from others only parts of images that their own pods use.
func TestImagesGoWhereTheyAreNeeded(t *testing.T) {
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door, user, other := f.Hosts[0], f.Hosts[2], f.Hosts[3]
		const blob = "sha256:0a"
		door.Fake.SetImageBlob(blob, "layer", "private.lan/app")
		ask := func(h *agenttest.FleetHost) (status int, body string) {
			t.Helper()
			transport, err := h.Loop.Fleet.Transport("host-01")
			if err != nil {
				t.Fatal(err)
			}
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://host-01/picket/v1/images/blobs/"+blob, nil)
			if err != nil {
				t.Fatal(err)
			}
			res, err := transport.RoundTrip(r)
			if err != nil {
				t.Fatal(err)
			}
			defer res.Body.Close()
			text, err := io.ReadAll(res.Body)
			if err != nil {
				t.Fatal(err)
			}
			return res.StatusCode, string(text)
		}
		web := agenttest.WebOf("private.lan:5000/app:1", "nodeSelector: {kubernetes.io/hostname: host-03}")
		door.Apply(web)
		f.Within(10*time.Second, "web runs there", func() bool { return len(user.Running()) == 1 })
		if status, body := ask(user); status != http.StatusOK || body != "layer" {
			t.Errorf("the host that runs it: %d %s", status, body)
		}
		if status, body := ask(other); status != http.StatusForbidden || !strings.Contains(body, "no pod on host-04") {
			t.Errorf("a host that does not run it: %d %s", status, body)
		}
		door.Apply(strings.Replace(web, "metadata: {name: web", "metadata: {annotations: {picket.io/image-source: Registry}, name: web", 1))
		f.Within(10*time.Second, "only the registry may have it", func() bool { status, _ := ask(user); return status == http.StatusForbidden })
		f.Within(10*time.Second, "the annotation of the DaemonSet applies to its pod", func() bool { return tags.OnlyFromRegistry(user.Loop.Cache, user.OwnPod()) })
	})
}

// A host asks those for an image that know how to bring it, and names those that run it.
func TestImageHosts(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		one := f.Hosts[0]
		f.RunWeb(3)
		of := func(ref string) (h imageshare.Hosts) {
			if err := one.Do(func() error {
				h = one.Loop.Tags.ImageHosts(runtime.ImageRepository(ref), one.Loop.Fleet.RoundTrips())
				return nil
			}); err != nil {
				t.Fatal(err)
			}
			slices.Sort(h.Others)
			slices.Sort(h.Running)
			return h
		}
		if h := of("busybox"); !slices.Equal(h.Others, []string{"host-02", "host-03"}) || !slices.Equal(h.Running, h.Others) {
			t.Errorf("%+v", h)
		}
		if h := of("nginx"); len(h.Others) != 2 || len(h.Running) != 0 {
			t.Errorf("%+v", h)
		}
		f.Within(time.Minute, "the way to both is measured", func() bool { return len(of("busybox").RoundTrips) == 2 })
		if err := one.Do(func() error {
			info := &one.Loop.Hosts.NodeEntry("host-02").Report.Info
			defer func(before string) { info.Architecture = before }(info.Architecture)
			info.Architecture = "s390x"
			if h := one.Loop.Tags.ImageHosts(runtime.ImageRepository("busybox"), nil); !slices.Equal(h.Running, []string{"host-03"}) {
				t.Errorf("one has other layers: %+v", h)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		f.Hosts[2].Fake.UseTags(&runtimetest.Tags{})
		f.Hosts[2].Imports("nginx:1", "a")
		f.Within(time.Minute, "the host of an import is known", func() bool { return slices.Equal(of("nginx").Running, []string{"host-03"}) })
		if err := one.Do(func() error {
			info := &one.Loop.Hosts.NodeEntry("host-03").Report.Info
			defer func(before string) { info.Architecture = before }(info.Architecture)
			info.Architecture = "s390x"
			if h := one.Loop.Tags.ImageHosts(runtime.ImageRepository("nginx"), nil); len(h.Running) > 0 {
				t.Errorf("the import has other layers: %+v", h)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		f.Hosts[1].Kill()
		f.Hosts[2].Kill()
		f.Within(time.Minute, "nobody is left", func() bool { return len(of("busybox").Others) == 0 })
	})
}

// In an update that waits, those that have the next pod ready have its image.
func TestImageHostsInAnUpdate(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		f.Hosts[1].Kill()
		f.Within(time.Minute, "it is missed", func() bool { return f.Hosts[0].NodeReady("host-02") == corev1.ConditionUnknown })
		f.Hosts[0].Apply(agenttest.WebOf("busybox:2", ""))
		f.Within(time.Minute, "the last host is known to have the image", func() bool {
			var h imageshare.Hosts
			if err := f.Hosts[0].Do(func() error { h = f.Hosts[0].Loop.Tags.ImageHosts(runtime.ImageRepository("busybox"), nil); return nil }); err != nil {
				t.Fatal(err)
			}
			return slices.Equal(h.Running, []string{"host-03"})
		})
		if f.Hosts[2].OwnPod().Spec.Containers[0].Image == "busybox:2" {
			t.Error("the update went on")
		}
	})
}
