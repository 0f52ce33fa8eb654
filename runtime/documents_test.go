//go:build realhost

package runtime_test

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/content"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/picketd/picket/runtime"
)

// Content that is not what its digest says is refused, whether or not the image is present in another version.
func TestForgedContent(t *testing.T) {
	h := newImageHost(t)
	h.push("library/app:1", "1")
	h.mustEnsure("app:1", runtime.PullAlways)
	h.push("library/app:1", "2")
	f := h.newFront()
	f.set(func(w http.ResponseWriter, request *http.Request) bool {
		if !isBlob(request) || request.Method != http.MethodGet {
			return false
		}
		recorder := httptest.NewRecorder()
		h.registry.ServeHTTP(recorder, request)
		body := recorder.Body.Bytes()
		body[len(body)/2] ^= 1
		w.Header().Set("Content-Length", fmt.Sprint(len(body)))
		_, _ = w.Write(body)
		return true
	})
	got, err := h.ensure("app:1", runtime.PullAlways)
	if err == nil || !strings.Contains(err.Error(), "docker.io/library/app:1") || !strings.Contains(err.Error(), "digest") {
		t.Errorf("%+v, %v", got, err)
	}
}

// A manifest or a configuration that is too large for one is not fetched, and not read into the agent's memory either when it is there
// already, as a layer of another image.
func TestHugeDocuments(t *testing.T) {
	h := newImageHost(t)
	image := h.image("huge", "")
	config, err := image.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	config = config.DeepCopy()
	config.Author = strings.Repeat("x", 5<<20)
	if image, err = mutate.ConfigFile(image, config); err != nil {
		t.Fatal(err)
	}
	refused := func(name string, image v1.Image) {
		if err := h.registry.Push("library/"+name, image); err != nil {
			t.Fatal(err)
		}
		h.registry.Requests()
		if _, err := h.ensure(name, runtime.PullIfNotPresent); err == nil || !strings.Contains(err.Error(), "too large") {
			t.Errorf("%s: %v", name, err)
		}
		if n := h.registry.Requests().Blobs; n != 0 {
			t.Errorf("%s: %d blobs were fetched", name, n)
		}
		h.absent(name)
	}
	refused("manifest:1", mutate.Annotations(h.image("manifest", ""), map[string]string{"note": strings.Repeat("x", 1<<20)}).(v1.Image))
	refused("configuration:1", image)
	data, err := image.RawConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	desc := ocispec.Descriptor{Digest: digest.FromBytes(data), Size: int64(len(data))}
	if err := content.WriteBlob(t.Context(), h.client().ContentStore(), "layer", bytes.NewReader(data), desc,
		content.WithLabels(map[string]string{"containerd.io/gc.root": "now"})); err != nil {
		t.Fatal(err)
	}
	refused("disguised:1", mutate.ConfigMediaType(image, types.DockerLayer))
}
