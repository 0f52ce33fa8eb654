//go:build realhost

package runtime_test

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"

	"github.com/picketd/picket/runtime"
)

// testPeers are other hosts that have images. Each answers as its function says.
type testPeers struct {
	hosts []string // in the order in which they are named as sources; "" is the registry
	open  map[string]func(blob []byte, offset int64) (io.Reader, int, error)

	mu     sync.Mutex
	blobs  map[string][]byte
	failed map[string]bool // host and blob
	asked  map[string]bool // blobs whose source is named, and not yet tried
	opened []string        // host and offset, of layers
	got    []string        // blobs that this host has now
}

func newTestPeers(t *testing.T, image v1.Image, hosts ...string) *testPeers {
	p := &testPeers{hosts: hosts, blobs: map[string][]byte{}, failed: map[string]bool{}, asked: map[string]bool{}, open: map[string]func([]byte, int64) (io.Reader, int, error){}}
	manifest, err := image.RawManifest()
	config, err2 := image.RawConfigFile()
	parsed, err3 := image.Manifest()
	layers, err4 := image.Layers()
	if err := errors.Join(err, err2, err3, err4); err != nil {
		t.Fatal(err)
	}
	p.blobs[digestOf(t, image)], p.blobs[parsed.Config.Digest.String()] = manifest, config
	for i, l := range layers {
		r, err := l.Compressed()
		if err != nil {
			t.Fatal(err)
		}
		if p.blobs[parsed.Layers[i].Digest.String()], err = io.ReadAll(r); err != nil {
			t.Fatal(err)
		}
	}
	return p
}

func (p *testPeers) Begin(context.Context, string, string) runtime.ImageExchange { return p }
func (p *testPeers) Close()                                                      {}

func (p *testPeers) Source(_ context.Context, blob string, _ int64) (string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.asked[blob] {
		return "", errors.New("it asks again before it has tried")
	}
	for _, host := range p.hosts {
		if !p.failed[host+blob] {
			p.asked[blob] = true
			return host, nil
		}
	}
	return "", errors.New("nobody has it")
}

func (p *testPeers) Done(blob, host string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.asked[blob] = false
	if err != nil {
		p.failed[host+blob] = true
	} else {
		p.got = append(p.got, blob)
	}
}

func (p *testPeers) Open(_ context.Context, host, blob string, offset int64) (io.ReadCloser, int64, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	content := p.blobs[blob]
	if len(content) > half {
		p.opened = append(p.opened, fmt.Sprint(host, "+", offset))
		if open := p.open[host]; open != nil {
			r, size, err := open(content, offset)
			return io.NopCloser(r), int64(size), err
		}
	}
	return io.NopCloser(bytes.NewReader(content[offset:])), int64(len(content)), nil
}

// half of a layer is what some hosts send.
const half = 2 << 20

func large() string {
	content := make([]byte, half)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(content)
	return hex.EncodeToString(content)
}

// An image comes from other hosts, whatever some of them send, and the registry is not asked.
func TestImageFromPeers(t *testing.T) {
	breaks := func(blob []byte, offset int64) (io.Reader, int, error) {
		return io.MultiReader(bytes.NewReader(blob[offset:half]), errorReader{errors.New("connection reset")}), len(blob), nil
	}
	wrong := func(blob []byte, offset int64) (io.Reader, int, error) {
		other := bytes.Clone(blob)
		other[half/2]++
		return bytes.NewReader(other[offset:]), len(blob), nil
	}
	for name, c := range map[string]struct {
		open   map[string]func([]byte, int64) (io.Reader, int, error)
		opened []string
	}{
		"all are well":      {nil, []string{"a+0"}},
		"one breaks off":    {map[string]func([]byte, int64) (io.Reader, int, error){"a": breaks}, []string{"a+0", fmt.Sprint("b+", half)}},
		"one sends garbage": {map[string]func([]byte, int64) (io.Reader, int, error){"a": wrong}, []string{"a+0", "b+0"}},
		"one sends garbage and breaks off": {map[string]func([]byte, int64) (io.Reader, int, error){"a": func(blob []byte, offset int64) (io.Reader, int, error) {
			other := bytes.Clone(blob)
			other[half/2]++
			return breaks(other, offset)
		}}, []string{"a+0", fmt.Sprint("b+", half), "b+0"}},
		"one sends without end": {map[string]func([]byte, int64) (io.Reader, int, error){"a": func(blob []byte, _ int64) (io.Reader, int, error) {
			return io.MultiReader(bytes.NewReader(blob), endless{}), len(blob), nil
		}}, []string{"a+0", "b+0"}},
		"one has another size": {map[string]func([]byte, int64) (io.Reader, int, error){"a": func([]byte, int64) (io.Reader, int, error) {
			return endless{}, 1 << 40, nil
		}}, []string{"a+0", "b+0"}},
		"one refuses": {map[string]func([]byte, int64) (io.Reader, int, error){"a": func([]byte, int64) (io.Reader, int, error) {
			return endless{}, 0, errors.New("403 Forbidden")
		}}, []string{"a+0", "b+0"}},
	} {
		t.Run(name, func(t *testing.T) {
			h := newImageHost(t)
			image := h.image("1", large())
			p := newTestPeers(t, image, "a", "b")
			p.open = c.open
			h.config.Peers = p
			h.open()
			got := h.mustEnsure("private.lan/app@"+digestOf(t, image), runtime.PullIfNotPresent)
			if got.Digest != digestOf(t, image) || !got.Pulled {
				t.Errorf("%+v", got)
			}
			if n := h.registry.Requests().Total(); n != 0 {
				t.Errorf("the registry was asked %d times", n)
			}
			if !slices.Equal(p.opened, c.opened) {
				t.Errorf("layers were read from %q, not from %q", p.opened, c.opened)
			}
			if len(p.got) != 3 {
				t.Errorf("others hear of %d parts that are here, not of 3", len(p.got))
			}
			if peers, registries := h.ImageTraffic(); peers < half || registries != 0 {
				t.Errorf("%d bytes came from other hosts, %d from registries", peers, registries)
			}
		})
	}
}

// Some builders write several equal layers, which are fetched once.
func TestImageWithEqualLayers(t *testing.T) {
	h := newImageHost(t)
	image := h.image("1", large())
	layers, err := image.Layers()
	if err != nil {
		t.Fatal(err)
	}
	if image, err = mutate.AppendLayers(image, layers[0], layers[0], layers[0]); err != nil {
		t.Fatal(err)
	}
	p := newTestPeers(t, image, "a")
	h.config.Peers = p
	h.open()
	h.mustEnsure("app@"+digestOf(t, image), runtime.PullIfNotPresent)
	if !slices.Equal(p.opened, []string{"a+0"}) {
		t.Errorf("layers were read from %q", p.opened)
	}
}

// Pods that need one image with different logins do not disturb each other.
func TestImageFromPeersWithSeveralLogins(t *testing.T) {
	h := newImageHost(t)
	image := h.image("1", large())
	p := newTestPeers(t, image, "a")
	h.config.Peers = p
	h.open()
	var all sync.WaitGroup
	for i := range 5 {
		all.Go(func() {
			logins := []runtime.Credential{{Registry: "private.lan", Username: fmt.Sprint("user-", i)}}
			if _, err := h.EnsureImage(t.Context(), runtime.ImageRequest{Ref: "private.lan/app@" + digestOf(t, image), Credentials: logins}); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if !slices.Equal(p.opened, []string{"a+0"}) {
		t.Errorf("layers were read from %q", p.opened)
	}
}

type errorReader struct{ err error }

func (r errorReader) Read([]byte) (int, error) { return 0, r.err }

type endless struct{}

func (endless) Read(p []byte) (int, error) { return len(p), nil }

// What nobody has comes from the registry, and what the registry does not deliver comes from others.
func TestImageFromPeersAndRegistry(t *testing.T) {
	h := newImageHost(t)
	image := h.image("1", large())
	if err := h.registry.Push("app:1", image); err != nil {
		t.Fatal(err)
	}
	p := newTestPeers(t, image, "a", "")
	p.open["a"] = func(blob []byte, _ int64) (io.Reader, int, error) { // half of it is wrong, which must not harm the registry's
		return io.MultiReader(bytes.NewReader(make([]byte, half)), errorReader{errors.New("connection reset")}), len(blob), nil
	}
	h.config.Peers = p
	h.open()
	h.registry.Requests()
	h.mustEnsure("app:1", runtime.PullIfNotPresent)
	if asked := h.registry.Requests(); asked.Manifests != 1 || asked.Blobs != 1 {
		t.Errorf("the registry was asked for %+v, not for the tag's digest and the layer", asked)
	}

	alone := h.image("alone", "")
	if err := h.registry.Push("app:alone", alone); err != nil {
		t.Fatal(err)
	}
	h.config.Peers = newTestPeers(t, alone, "")
	h.open()
	h.mustEnsure("app@"+digestOf(t, alone), runtime.PullIfNotPresent)

	next := h.image("2", large())
	if err := h.registry.Push("app:2", next); err != nil {
		t.Fatal(err)
	}
	p = newTestPeers(t, next, "", "a")
	h.config.Peers = p
	h.open()
	h.registry.Fail(503)
	h.mustEnsure("app@"+digestOf(t, next), runtime.PullIfNotPresent)

	last := h.image("3", large())
	p = newTestPeers(t, last, "")
	h.config.Peers = p
	h.open()
	if _, err := h.ensure("app@"+digestOf(t, last), runtime.PullIfNotPresent); err == nil || !strings.Contains(err.Error(), "503 Service Unavailable") {
		t.Errorf("an image that nobody has: %v", err)
	}
	h.registry.Heal()
	h.config.Peers = newTestPeers(t, last, "")
	h.open()
	if _, err := h.ensure("app@"+digestOf(t, last), runtime.PullIfNotPresent); err == nil || !strings.Contains(err.Error(), "not found") {
		t.Errorf("an image that is nowhere: %v", err)
	}
}

// A host knows how much of each of its images came from where, also after a restart, and forgets it with the image.
func TestImagesReceived(t *testing.T) {
	h := newImageHost(t)
	image := h.image("1", large())
	if err := h.registry.Push("app:1", image); err != nil {
		t.Fatal(err)
	}
	h.push("web:1", "2")
	h.save("old.tar", "old:1", h.image("3", ""))
	h.config.Peers = newTestPeers(t, image, "a")
	h.open()
	if err := h.ImportImages(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := h.EnsureImage(t.Context(), runtime.ImageRequest{Ref: "app:1", Digest: digestOf(t, image)}); err != nil {
		t.Fatal(err)
	}
	if _, err := h.EnsureImage(t.Context(), runtime.ImageRequest{Ref: "web:1", RegistryOnly: true}); err != nil {
		t.Fatal(err)
	}
	check := func(names ...string) {
		t.Helper()
		if err := h.ImportImages(t.Context()); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, i := range h.ImagesReceived() {
			got = append(got, i.Name)
			if fromHosts := i.Name == "app:1"; fromHosts != (i.FromHosts > half) || fromHosts != (i.FromRegistries == 0) {
				t.Errorf("%+v", i)
			}
		}
		if !slices.Equal(got, names) {
			t.Errorf("it is known of %q, not of %q", got, names)
		}
	}
	check("app:1", "web:1")
	h.open()
	check("app:1", "web:1")
	if err := h.client().ImageService().Delete(t.Context(), "docker.io/library/web:1", images.SynchronousDelete()); err != nil {
		t.Fatal(err)
	}
	h.open()
	check("app:1")
}

// What containerd has for another program is not fetched again, and others can get it here.
func TestImageOfAnotherNamespace(t *testing.T) {
	h := newImageHost(t)
	image := h.image("1", large())
	if err := h.registry.Push("app:1", image); err != nil {
		t.Fatal(err)
	}
	h.mustEnsure("app:1", runtime.PullIfNotPresent)
	layer := layerOf(t, image)
	h.config.Namespace += "-other"
	h.config.Peers = newTestPeers(t, image)
	h.open()
	h.registry.Fail(503)
	h.mustEnsure("app@"+digestOf(t, image), runtime.PullIfNotPresent)
	if peers, registries := h.ImageTraffic(); peers+registries > 200 {
		t.Errorf("%d and %d bytes came from elsewhere", peers, registries)
	}

	h.config.Namespace += "-third"
	h.open()
	b, err := h.OpenImageBlob(t.Context(), layer)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	content, err := io.ReadAll(io.NewSectionReader(b, 0, b.Size))
	if err != nil || len(content) < half || !slices.Equal(b.Repositories, []string{runtime.ImageRepository("app")}) {
		t.Errorf("%d bytes of %q: %v", len(content), b.Repositories, err)
	}
	for _, digest := range []string{"sha256:" + strings.Repeat("0", 64), "../../etc/passwd"} {
		if _, err := h.OpenImageBlob(t.Context(), digest); !errors.Is(err, runtime.ErrNotFound) {
			t.Errorf("%s: %v", digest, err)
		}
	}
}

// Other hosts can get what came from an archive, too.
func TestImageOfAnArchive(t *testing.T) {
	h := newImageHost(t)
	h.save("app.tar", "private.lan:5000/team/app:1", h.image("1", ""))
	if err := h.ImportImages(t.Context()); err != nil {
		t.Fatal(err)
	}
	found := 0
	if err := h.client().ContentStore().Walk(t.Context(), func(i content.Info) error {
		b, err := h.OpenImageBlob(t.Context(), i.Digest.String())
		if errors.Is(err, runtime.ErrNotFound) {
			return nil // the archive's index, which containerd has just collected as garbage
		} else if err != nil {
			return err
		}
		if slices.Equal(b.Repositories, []string{runtime.ImageRepository("private.lan:5000/team/app")}) {
			found++
		}
		return b.Close()
	}); err != nil {
		t.Fatal(err)
	}
	if found != 3 {
		t.Errorf("%d parts are known to be of the image, not manifest, configuration and layer", found)
	}
}

func layerOf(t *testing.T, image v1.Image) string {
	m, err := image.Manifest()
	if err != nil {
		t.Fatal(err)
	}
	return m.Layers[0].Digest.String()
}

func TestImageOnlyFromRegistry(t *testing.T) {
	h := newImageHost(t)
	image := h.image("1", "")
	if err := h.registry.Push("app:1", image); err != nil {
		t.Fatal(err)
	}
	p := newTestPeers(t, image, "a")
	h.config.Peers = p
	h.open()
	if _, err := h.EnsureImage(t.Context(), runtime.ImageRequest{Ref: "app:1", RegistryOnly: true}); err != nil {
		t.Fatal(err)
	}
	if peers, registries := h.ImageTraffic(); peers != 0 || registries == 0 || len(p.got) != 0 {
		t.Errorf("%d bytes came from other hosts, %d from the registry", peers, registries)
	}
}

// waitingPeers have no source for an image until its pull is given up.
type waitingPeers struct {
	*testPeers
	waits chan bool
}

func (p waitingPeers) Begin(context.Context, string, string) runtime.ImageExchange { return p }

func (p waitingPeers) Source(ctx context.Context, _ string, _ int64) (string, error) {
	p.waits <- true
	<-ctx.Done()
	return "", ctx.Err()
}

// Images that wait for other hosts keep no other from being pulled.
func TestPullBesideWaitingOnes(t *testing.T) {
	h := newImageHost(t)
	small := h.image("small", "")
	if err := h.registry.Push("small:1", small); err != nil {
		t.Fatal(err)
	}
	const many = 5 // more than are pulled at once
	p := waitingPeers{newTestPeers(t, small), make(chan bool)}
	h.config.Peers = p
	h.open()
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	for i := range many {
		all.Go(func() {
			if _, err := h.EnsureImage(ctx, runtime.ImageRequest{Ref: fmt.Sprintf("app@sha256:%064d", i)}); !errors.Is(err, context.Canceled) {
				t.Error(err)
			}
		})
	}
	for range many {
		select {
		case <-p.waits:
		case <-time.After(20 * time.Second):
			t.Fatal("an image waits for others that wait")
		}
	}
	if _, err := h.EnsureImage(ctx, runtime.ImageRequest{Ref: "small:1", RegistryOnly: true}); err != nil {
		t.Error(err)
	}
}
