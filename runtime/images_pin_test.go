//go:build realhost

package runtime_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/images"

	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

func (h *imageHost) ensurePinned(ref, digest string) (runtime.Image, error) {
	return h.EnsureImage(h.t.Context(), runtime.ImageRequest{Ref: ref, Policy: runtime.PullAlways, Digest: digest})
}

func (h *imageHost) resolve(ref string, policy runtime.PullPolicy) (runtime.ResolvedImage, error) {
	return h.ResolveImage(h.t.Context(), runtime.ImageRequest{Ref: ref, Policy: policy})
}

// A pod gets the image that its tag meant, also when the tag has moved, and the tag names it here as after any pull.
func TestATagThatMeansOneDigest(t *testing.T) {
	h := newImageHost(t)
	first := h.push("library/app:1", "1")
	second := h.push("library/app:1", "2")
	for _, pulled := range []bool{true, false} {
		got, err := h.ensurePinned("app:1", first)
		if err != nil || got.Digest != first || got.ID != "docker.io/library/app@"+first || got.Pulled != pulled {
			t.Fatalf("%+v, %v", got, err)
		}
		if n := h.registry.Requests().Total(); (n > 0) != pulled {
			t.Errorf("%d requests", n)
		}
	}
	if got := h.mustEnsure("app:1", runtime.PullNever); got.Digest != first {
		t.Errorf("the name says %+v", got)
	}
	if got := h.mustEnsure("app:1", runtime.PullAlways); got.Digest != second {
		t.Fatalf("%+v", got)
	}
	h.registry.Requests()
	if got, err := h.ensurePinned("app:1", first); err != nil || got.Digest != first || got.Pulled {
		t.Errorf("beside the new one: %+v, %v", got, err)
	}
	if n := h.registry.Requests().Total(); n != 0 {
		t.Errorf("%d requests", n)
	}
	const gone = "sha256:0123456789012345678901234567890123456789012345678901234567890123"
	if _, err := h.ensurePinned("app:1", gone); !errors.Is(err, runtime.ErrImageGone) {
		t.Error(err)
	}
	_ = h.registry.Refuse()
	if _, err := h.ensurePinned("app:1", gone); err == nil || errors.Is(err, runtime.ErrImageGone) {
		t.Error(err)
	}
}

// What an archive on this host says now counts more than what its name meant. An image without anything for this host does not replace the
// one that has the same name here.
func TestAHostsOwnImageOfATag(t *testing.T) {
	h := newImageHost(t)
	elsewhere := h.push("library/app:1", "registry")
	h.save("app.tar", "app:1", h.image("archive", ""))
	archived, err := h.ensurePinned("app:1", elsewhere)
	if err != nil || archived.Digest == elsewhere {
		t.Errorf("%+v, %v", archived, err)
	}
	h.save("app.tar", "app:1", h.image("another archive", ""))
	h.mustImport()
	if got, err := h.ensurePinned("app:1", elsewhere); err != nil || got.Digest == elsewhere || got.Digest == archived.Digest {
		t.Errorf("%+v, %v", got, err)
	}

	digest := h.push("library/tool:1", "ours")
	h.mustEnsure("tool:1", runtime.PullAlways)
	foreign := h.pushIndex("tool:1", h.foreign("foreign"))
	if got, err := h.ensurePinned("tool:1", foreign); err != nil || got.Digest != digest {
		t.Errorf("%+v, %v", got, err)
	}
}

// An image of one platform, as archives have them, is not for hosts of another: they run the one that they have under the name, or the registry's,
// and fetch no layer of it.
func TestAnImageOfAnotherPlatform(t *testing.T) {
	h := newImageHost(t)
	for ref, blobs := range map[string]int{"here:1": 1, "there:1": 3} { // the foreign configuration, and configuration and layer of ours
		foreign := h.foreign("for " + ref)
		if err := h.registry.Push("library/"+ref, foreign); err != nil {
			t.Fatal(err)
		}
		ours := h.push("library/"+ref, "ours "+ref)
		if ref == "here:1" {
			h.mustEnsure(ref, runtime.PullAlways)
			h.registry.Requests()
		}
		for range 2 {
			if got, err := h.ensurePinned(ref, digestOf(t, foreign)); err != nil || got.Digest != ours {
				t.Errorf("%s: %+v, %v", ref, got, err)
			}
			if n := h.registry.Requests(); n.Blobs != blobs {
				t.Errorf("%s: %+v", ref, n)
			}
			_ = h.registry.Refuse() // it knows by now
			blobs = 0
		}
		if err := h.registry.Reopen(); err != nil {
			t.Fatal(err)
		}
	}
	if there, err := h.PresentImages(t.Context()); err != nil || len(there) != 2 {
		t.Errorf("images for others count as present: %v, %v", there, err)
	}
	// A wrong label does not matter while there is no other image.
	foreign := h.foreign("wrong label")
	if err := h.registry.Push("library/label:1", foreign); err != nil {
		t.Fatal(err)
	}
	if got, err := h.ensurePinned("label:1", digestOf(t, foreign)); err != nil || got.Digest != digestOf(t, foreign) {
		t.Errorf("%+v, %v", got, err)
	}
}

// When a tag moves, the image that it named stays for the pods that need it: an archive may have brought it, and nobody else has it.
func TestTheImageBeforeStays(t *testing.T) {
	h := newImageHost(t)
	before := []string{h.push("library/app:1", "1")}
	h.mustEnsure("app:1", runtime.PullAlways)
	before = append(before, h.push("library/app:1", "2"))
	h.mustEnsure("app:1", runtime.PullAlways)
	before = append(before, h.push("library/app:1", "3"))
	if _, err := h.ensurePinned("app:1", before[2]); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "app.tar")
	if err := runtimetest.WriteArchive(path, "app:1", h.image("4", "")); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := h.ImportImage(t.Context(), bytes.NewReader(content), 0); err != nil {
		t.Fatal(err)
	}
	_ = h.registry.Refuse()
	if err := h.client().ImageService().Delete(t.Context(), "docker.io/library/app:1", images.SynchronousDelete()); err != nil { // collects garbage
		t.Fatal(err)
	}
	for i, digest := range before {
		if got, err := h.ensurePinned("app:1", digest); err != nil || got.Digest != digest || got.Pulled {
			t.Errorf("image %d: %+v, %v", i+1, got, err)
		}
	}
}

// Resolving fetches no content, names the index of an image for several platforms, and believes what is here as the policy says.
func TestResolve(t *testing.T) {
	h := newImageHost(t)
	_, err := h.resolve("app:1", runtime.PullNever)
	want(t, err, runtime.ErrImageNeverPull)
	index := h.pushIndex("app:1", h.foreign("foreign"), h.image("ours", ""))
	h.registry.Requests()
	for _, policy := range []runtime.PullPolicy{runtime.PullIfNotPresent, runtime.PullAlways} {
		if got, err := h.resolve("app:1", policy); err != nil || got.Digest != index {
			t.Errorf("%s: %+v, %v", policy, got, err)
		}
	}
	if n := h.registry.Requests(); n.Blobs != 0 || n.Manifests != 2 {
		t.Errorf("%+v", n)
	}
	h.mustEnsure("app:1", runtime.PullIfNotPresent)
	moved := h.push("library/app:1", "2")
	for policy, digest := range map[runtime.PullPolicy]string{runtime.PullNever: index, runtime.PullIfNotPresent: index, runtime.PullAlways: moved} {
		if got, err := h.resolve("app:1", policy); err != nil || got.Digest != digest || got.Imported {
			t.Errorf("%s: %+v, %v", policy, got, err)
		}
	}
	// A tag keeps what it meant as long as the registry has that.
	const never = "sha256:0123456789012345678901234567890123456789012345678901234567890123"
	for before, digest := range map[string]string{index: index, never: moved} {
		got, err := h.ResolveImage(t.Context(), runtime.ImageRequest{Ref: "app:1", Policy: runtime.PullAlways, Digest: before})
		if err != nil || got.Digest != digest {
			t.Errorf("%s was before: %+v, %v", before, got, err)
		}
	}
	_ = h.registry.Refuse()
	if got, err := h.ResolveImage(t.Context(), runtime.ImageRequest{Ref: "app:1", Policy: runtime.PullAlways, Digest: never}); err != nil || got.Digest != never {
		t.Errorf("without a registry: %+v, %v", got, err)
	}
	if got, err := h.resolve("app:1", runtime.PullAlways); err != nil || got.Digest != index || !strings.Contains(got.Warning, "connection refused") {
		t.Errorf("without a registry: %+v, %v", got, err)
	}
	if _, err := h.resolve("other:1", runtime.PullAlways); err == nil {
		t.Error("it knows what nobody told")
	}
	// An archive in the images directory is for this host alone.
	h.save("app.tar", "other:1", h.image("archive", ""))
	ours := h.mustEnsure("other:1", runtime.PullNever)
	if got, err := h.resolve("other:1", runtime.PullNever); err != nil || got.Digest != ours.Digest || !got.Imported || !ours.Imported {
		t.Errorf("%+v, %v, %+v", got, err, ours)
	}
	for _, policy := range []runtime.PullPolicy{runtime.PullIfNotPresent, runtime.PullAlways} {
		if got, err := h.resolve("other:1", policy); err == nil {
			t.Errorf("%s: all hosts are to run %+v", policy, got)
		}
	}
}

// An archive that is sent here is like an image that was pulled: it is there under its name, and by its digest.
func TestImportImage(t *testing.T) {
	h := newImageHost(t)
	path := filepath.Join(t.TempDir(), "app.tar")
	if err := runtimetest.WriteArchive(path, "app:1", h.image("sent", "")); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	list, err := h.ImportImage(t.Context(), bytes.NewReader(content), int64(len(content)))
	if err != nil || len(list) != 1 || list[0].Name != runtime.NormalImage("app:1") {
		t.Fatalf("%+v, %v", list, err)
	}
	if got := h.mustEnsure("app:1", runtime.PullNever); got.Digest != list[0].Digest {
		t.Errorf("%+v", got)
	}
	if got, err := h.resolve("app:1", runtime.PullNever); err != nil || got.Imported {
		t.Errorf("%+v, %v", got, err)
	}
	if _, err := h.ImportImage(t.Context(), bytes.NewReader(content[:len(content)/2]), 0); err == nil {
		t.Error("half an archive is imported")
	}
	if _, err := h.ImportImage(t.Context(), bytes.NewReader(content), 1<<50); err == nil || !strings.Contains(err.Error(), "MiB are free") {
		t.Error(err)
	}
}
