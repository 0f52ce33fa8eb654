//go:build realhost

package runtime_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/leases"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/picketd/picket/runtime"
)

// pushLayers pushes an image with incompressible layers of these sizes, and returns the layers' descriptors.
func (h *imageHost) pushLayers(name string, sizes ...int) []v1.Descriptor {
	h.t.Helper()
	image := h.image(name, "")
	for i, size := range sizes {
		noise := make([]byte, size)
		_, _ = rand.Read(noise)
		layers, err := h.image(fmt.Sprint(i), string(noise)).Layers()
		if err == nil {
			image, err = mutate.AppendLayers(image, layers...)
		}
		if err != nil {
			h.t.Fatal(err)
		}
	}
	manifest, err := image.Manifest()
	if err := errors.Join(err, h.registry.Push(name, image)); err != nil {
		h.t.Fatal(err)
	}
	return manifest.Layers[1:]
}

// limit answers requests for one layer with 429.
func (f *front) limit(layer v1.Descriptor) {
	f.set(func(w http.ResponseWriter, request *http.Request) bool {
		limited := strings.HasSuffix(request.URL.Path, layer.Digest.String())
		if limited {
			w.WriteHeader(http.StatusTooManyRequests)
		}
		return limited
	})
}

// limitAfter answers requests for one layer with 429, once containerd has stored another layer. A pull that fails sooner does not begin
// the other download.
func (h *imageHost) limitAfter(limited, stored v1.Descriptor) {
	h.t.Helper()
	store := h.client().ContentStore()
	isStored := func(ctx context.Context) (bool, error) {
		_, err := store.Info(ctx, digest.Digest(stored.Digest.String()))
		return err == nil, nil
	}
	h.newFront().set(func(w http.ResponseWriter, request *http.Request) bool {
		if !strings.HasSuffix(request.URL.Path, limited.Digest.String()) {
			return false
		}
		if err := wait.PollUntilContextTimeout(h.t.Context(), 10*time.Millisecond, time.Minute, true, isStored); err != nil {
			h.t.Errorf("containerd has not stored the layer %s: %v", stored.Digest, err)
		}
		w.WriteHeader(http.StatusTooManyRequests)
		return true
	})
}

// collectGarbage runs containerd's garbage collector, and returns the remaining leases and the size of the remaining content.
func (h *imageHost) collectGarbage() (remaining []leases.Lease, bytes int64) {
	h.t.Helper()
	c, ctx := h.client(), h.t.Context()
	lease, err := c.LeasesService().Create(ctx, leases.WithRandomID())
	if err == nil {
		err = c.LeasesService().Delete(ctx, lease, leases.SynchronousDelete)
	}
	remaining, listErr := c.LeasesService().List(ctx)
	walkErr := c.ContentStore().Walk(ctx, func(info content.Info) error {
		bytes += info.Size
		return nil
	})
	if err := errors.Join(err, listErr, walkErr); err != nil {
		h.t.Fatal(err)
	}
	return remaining, bytes
}

// The registry sends each layer once, however often the pull fails because of another layer, and although the agent restarts.
func TestFailedPullKeepsLayers(t *testing.T) {
	const mib = 1 << 20
	h := newImageHost(t)
	layers := h.pushLayers("library/app:1", 10*mib, 10*mib, mib, 10*mib, 10*mib)
	f := h.newFront()
	f.limit(layers[2])
	for range 4 { // a pod's attempts in 75 s
		if _, err := h.ensure("app:1", runtime.PullIfNotPresent); err == nil || !strings.Contains(err.Error(), "429") {
			t.Fatalf("got %v, want 429", err)
		}
		h.absent("app:1")
		if kept, _ := h.collectGarbage(); len(kept) != 1 {
			t.Errorf("%d leases, want one", len(kept))
		} else if end, err := time.Parse(time.RFC3339, kept[0].Labels["containerd.io/gc.expire"]); err != nil || time.Until(end) > time.Hour {
			t.Errorf("the lease expires at %v (%v), want within an hour", end, err)
		}
		_ = h.Close()
		h.open()
	}
	f.set(nil)
	h.mustEnsure("app:1", runtime.PullIfNotPresent)
	sent := h.registry.Requests().Bytes
	t.Logf("the registry sent %.1f MiB for an image of 41 MiB", float64(sent)/mib)
	if sent > 42*mib {
		t.Error("layers were downloaded more than once")
	}
	if kept, size := h.collectGarbage(); len(kept) != 0 || size < 41*mib {
		t.Errorf("after the pull: leases %v and %d bytes, want no lease and the whole image", kept, size)
	}
}

// A download with the wrong content is not kept, because every later attempt would resume it.
func TestCorruptLayerIsNotKept(t *testing.T) {
	h := newImageHost(t)
	layer := h.pushLayers("library/app:1", 4096)[0]
	f := h.newFront()
	f.set(func(w http.ResponseWriter, request *http.Request) bool {
		corrupt := strings.HasSuffix(request.URL.Path, layer.Digest.String())
		if corrupt {
			_, _ = w.Write(make([]byte, layer.Size))
		}
		return corrupt
	})
	if _, err := h.ensure("app:1", runtime.PullIfNotPresent); err == nil {
		t.Fatal("a corrupt layer was accepted")
	}
	f.set(nil)
	h.mustEnsure("app:1", runtime.PullIfNotPresent)
}

// After Retry-After, neither pulls nor tag lookups reach the server, and their errors say why. Other servers are still used.
func TestRetryAfter(t *testing.T) {
	h := newImageHost(t)
	h.push("library/app:1", "1")
	f := h.newFront()
	var requests atomic.Int32
	f.set(func(w http.ResponseWriter, _ *http.Request) bool {
		requests.Add(1)
		w.Header().Set("Retry-After", "600")
		w.WriteHeader(http.StatusTooManyRequests)
		return true
	})
	empty := "http://" + newImageHost(t).registry.Host
	h.writeHosts("docker.io", empty, f.URL)
	_, first := h.ensure("app:1", runtime.PullIfNotPresent)
	_, other := h.ensure("other:1", runtime.PullIfNotPresent)
	_, lookup := h.ResolveImage(t.Context(), runtime.ImageRequest{Ref: "app:1", Policy: runtime.PullAlways})
	for _, err := range []error{first, other, lookup} {
		if err == nil || !strings.Contains(err.Error(), "429") || !strings.Contains(err.Error(), "Retry-After") {
			t.Errorf("got %v, want 429 and Retry-After", err)
		}
	}
	h.writeHosts("docker.io", f.URL, "http://"+h.registry.Host)
	h.mustEnsure("app:1", runtime.PullIfNotPresent)
	if n := requests.Load(); n != 1 {
		t.Errorf("the server received %d requests, want 1", n)
	}
}

// The layers of a failed pull are removed after an hour, and earlier if the disk is short of space and the pull is not retried.
func TestLayersOfFailedPullAreRemoved(t *testing.T) {
	h, dir := newSmallHost(t, "32m")
	layers := h.pushLayers("library/app:1", 2<<20, 1)
	h.limitAfter(layers[1], layers[0])
	expect := func(after time.Duration, kept bool) {
		t.Helper()
		if _, err := h.ensure("app:1", runtime.PullIfNotPresent); err == nil || !strings.Contains(err.Error(), "429") {
			t.Fatalf("got %v, want 429", err)
		}
		if _, err := h.CollectImagesAt(t.Context(), nil, time.Now().Add(after)); err != nil {
			t.Fatal(err)
		}
		if _, size := h.collectGarbage(); (size > 0) != kept {
			t.Errorf("after %s: %d bytes are kept", after, size)
		}
	}
	expect(61*time.Minute, false)
	expect(50*time.Minute, true)
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(dir+"/filler", make([]byte, int64(fs.Bavail)*fs.Bsize-4<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	expect(time.Minute, true)
	expect(11*time.Minute, false)
}

// limitedPeers have no part of an image, and share rate limits.
type limitedPeers struct {
	*testPeers
	until *sync.Map // time.Time by server
}

func (p limitedPeers) Begin(context.Context, string, string) runtime.ImageExchange { return p }
func (p limitedPeers) ShareRateLimit(l runtime.ImageRateLimit)                     { p.until.Store(l.Server, l.Until) }

func (p limitedPeers) RateLimitedUntil(server string) time.Time {
	value, _ := p.until.Load(server)
	until, _ := value.(time.Time)
	return until
}

// A host that learns of Retry-After from another host sends no request.
func TestRetryAfterOfAnotherHost(t *testing.T) {
	h := newImageHost(t)
	image, fleet := h.image("1", ""), &sync.Map{}
	var requests atomic.Int32
	h.newFront().set(func(w http.ResponseWriter, _ *http.Request) bool {
		requests.Add(1)
		w.Header().Set("Retry-After", time.Now().Add(time.Hour).UTC().Format(http.TimeFormat))
		w.WriteHeader(http.StatusTooManyRequests)
		return true
	})
	for _, want := range []string{"Retry-After from", "received by another host"} {
		h.config.Peers = limitedPeers{newTestPeers(t, image, ""), fleet}
		h.open()
		if _, err := h.ensure("app@"+digestOf(t, image), runtime.PullIfNotPresent); err == nil || !strings.Contains(err.Error(), want) || requests.Load() != 1 {
			t.Errorf("got %v after %d requests, want %q after 1", err, requests.Load(), want)
		}
	}
}

// The kept layers of a failed pull are no image, even if they are complete: they would disappear with their lease.
func TestKeptLayersAreNoImage(t *testing.T) {
	h := newImageHost(t)
	ref := "app@" + h.push("library/app:1", "1")
	f := h.newFront()
	layers, err := h.image("1", "").Manifest()
	if err != nil {
		t.Fatal(err)
	}
	f.limit(layers.Layers[0])
	if _, err := h.ensure(ref, runtime.PullIfNotPresent); err == nil {
		t.Fatal("the pull succeeded")
	}
	f.set(nil)
	sibling, err := mutate.Config(h.image("1", ""), v1.Config{Cmd: []string{"other"}}) // it brings the missing layer
	if err := errors.Join(err, h.registry.Push("library/sibling:1", sibling)); err != nil {
		t.Fatal(err)
	}
	h.mustEnsure("sibling:1", runtime.PullIfNotPresent)
	h.mustEnsure(ref, runtime.PullIfNotPresent)
	if _, err := h.CollectImagesAt(t.Context(), []string{ref}, time.Now().Add(2*time.Hour)); err != nil {
		t.Fatal(err)
	}
	h.mustEnsure(ref, runtime.PullNever)
}
