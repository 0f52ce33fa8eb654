package runtimetest

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/runtime"
)

// Tags is an in-memory registry for Fakes. It has every image, and maps tags to digests. It is safe for concurrent use.
type Tags struct {
	mu          sync.Mutex
	moved       map[string]string // by reference
	lookups     map[string]int
	gone        map[string]bool // by digest
	broken      map[string]bool // by digest
	unreachable bool
	slow        time.Duration

	refusal    int // an HTTP status
	retryAfter time.Duration
	requests   int
}

// Digest returns the digest of a version of a reference (see Move). The initial version is "".
func Digest(ref, version string) string {
	return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(ref+version)))
}

// Move points a tag at another image, and returns the image's digest.
func (t *Tags) Move(ref, version string) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.moved == nil {
		t.moved = map[string]string{}
	}
	t.moved[ref] = Digest(ref, version)
	return t.moved[ref]
}

// Remove deletes the image with a digest.
func (t *Tags) Remove(digest string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.gone == nil {
		t.gone = map[string]bool{}
	}
	t.gone[digest] = true
}

// Break makes pulls of a digest fail, although the registry has the image.
func (t *Tags) Break(digest string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.broken == nil {
		t.broken = map[string]bool{}
	}
	t.broken[digest] = true
}

func (t *Tags) checkPullable(ref, digest string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.broken[digest] {
		return fmt.Errorf("cannot pull %s@%s: no match for platform in manifest", ref, digest)
	}
	return nil
}

// SetAway sets whether the registry cannot be reached.
func (t *Tags) SetAway(away bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unreachable = away
}

// SetRefusal makes the registry answer all requests with an HTTP status such as 401 or 429; 0 ends that.
func (t *Tags) SetRefusal(status int, retryAfter time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.refusal, t.retryAfter = status, retryAfter
}

// Requests returns the number of lookups and pulls since the last call, including those that failed.
func (t *Tags) Requests() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.requests
	t.requests = 0
	return n
}

// SetSlow sets the latency of tag lookups.
func (t *Tags) SetSlow(slow time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.slow = slow
}

func (t *Tags) lookupDelay() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.slow
}

// Asked returns the number of lookups of a tag since the last call.
func (t *Tags) Asked(ref string) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.lookups[ref]
	delete(t.lookups, ref)
	return n
}

// lookUpDigest returns the digest that the registry has for a reference, or for the digest itself if one is given.
func (t *Tags) lookUpDigest(ref, digest string) (string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.requests++
	if t.unreachable {
		return "", &runtime.LookupError{Err: fmt.Errorf("cannot pull %s: connection refused", ref), Unreachable: true}
	}
	if t.refusal != 0 {
		return "", &runtime.LookupError{Err: fmt.Errorf("cannot pull %s: the registry answered %d", ref, t.refusal), RetryAfter: t.retryAfter}
	}
	if digest == "" {
		if t.lookups == nil {
			t.lookups = map[string]int{}
		}
		t.lookups[ref]++
		digest = cmp.Or(t.moved[ref], Digest(ref, ""))
	}
	if t.gone[digest] {
		return "", fmt.Errorf("%w: cannot pull %s@%s: not found", runtime.ErrImageGone, ref, digest)
	}
	return digest, nil
}

// isUnreachable reports whether a lookup error lets a host use its local image.
func isUnreachable(err error) bool {
	var failed *runtime.LookupError
	return errors.As(err, &failed) && failed.Unreachable
}

// UseTags makes the fake pull from a registry, and store images by name and digest as containerd does. By default every image is present,
// and all have the same digest.
func (f *Fake) UseTags(t *Tags) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.tags, f.present, f.archived = t, map[string]string{}, map[string]bool{}
}

// Present returns the digest of the image that a reference names on the host; "" if there is none.
func (f *Fake) Present(ref string) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.present[ref]
}

// PresentImages returns the names of all local images, by digest.
func (f *Fake) PresentImages(ctx context.Context) (map[string]string, error) {
	if err := f.injectFault(ctx, "images"); err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	names := map[string]string{}
	for ref, digest := range f.present {
		if ref != digest {
			names[digest] = ref
		}
	}
	return names, nil
}

// ListImages returns no images, and unlimited room.
func (f *Fake) ListImages(ctx context.Context, _ []string) (runtime.ImageInventory, error) {
	return runtime.ImageInventory{Room: math.MaxInt64}, f.injectFault(ctx, "list images")
}

// RemoveImage only records the call.
func (f *Fake) RemoveImage(ctx context.Context, digest string, _ time.Time) error {
	return f.recordCall(ctx, "remove image %s", digest)
}

// SetPresent gives the host an image without a pull.
func (f *Fake) SetPresent(ref, digest string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.present[ref], f.present[digest] = digest, digest
}

// SetArchive gives the host an image from an archive in imagesDir.
func (f *Fake) SetArchive(ref, digest string) {
	f.SetPresent(ref, digest)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.archived[ref] = true
}

// ensureTagged applies the real runtime's rules for pull policies and digests.
func (f *Fake) ensureTagged(r runtime.ImageRequest) (runtime.Image, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	local := f.present[r.Ref]
	archived := f.archived[r.Ref]
	if r.Digest != "" && !archived {
		local = f.present[r.Digest]
	}
	image := func(digest string, pulled bool) runtime.Image {
		return runtime.Image{Ref: "docker.io/library/" + r.Ref + "@" + digest, Digest: digest, ID: runtime.ImageRepository(r.Ref) + "@" + digest, Pulled: pulled, Imported: archived}
	}
	switch {
	case local != "" && (r.Policy != runtime.PullAlways || r.Digest != "" || archived):
		return image(local, false), nil
	case r.Policy == runtime.PullNever:
		return runtime.Image{}, runtime.ErrImageNeverPull
	}
	digest, err := f.tags.lookUpDigest(r.Ref, r.Digest)
	if isUnreachable(err) && local != "" {
		fallback := image(local, false)
		fallback.PullError = err.Error()
		fallback.Warning = fallback.PullError + "; the image that is present on this host is used instead"
		return fallback, nil
	}
	if err == nil {
		err = f.tags.checkPullable(r.Ref, digest)
	}
	if err != nil {
		return runtime.Image{}, err
	}
	pulled := f.present[digest] == ""
	f.present[r.Ref], f.present[digest] = digest, digest
	return image(digest, pulled), nil
}

// ResolveImage resolves like EnsureImage, but pulls nothing.
func (f *Fake) ResolveImage(ctx context.Context, r runtime.ImageRequest) (runtime.ResolvedImage, error) {
	if err := f.injectFault(ctx, "resolve "+r.Ref); err != nil {
		return runtime.ResolvedImage{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.tags != nil && r.Policy != runtime.PullNever {
		f.mu.Unlock()
		chans.Sleep(ctx, f.tags.lookupDelay())
		f.mu.Lock()
		if ctx.Err() != nil {
			return runtime.ResolvedImage{}, &runtime.LookupError{Err: ctx.Err(), Unreachable: true}
		}
	}
	local := f.present[r.Ref]
	if f.archived[r.Ref] && r.Policy != runtime.PullNever {
		local = ""
	}
	switch {
	case f.tags == nil:
		return runtime.ResolvedImage{Digest: "sha256:1"}, nil
	case local != "" && r.Policy != runtime.PullAlways:
		return runtime.ResolvedImage{Digest: local, Imported: f.archived[r.Ref]}, nil
	case r.Policy == runtime.PullNever:
		return runtime.ResolvedImage{}, runtime.ErrImageNeverPull
	}
	if r.Digest != "" {
		resolved, found := runtime.ResolvedImage{Digest: r.Digest}, error(nil)
		_, found = f.tags.lookUpDigest(r.Ref, r.Digest)
		if found != nil {
			resolved.Warning = found.Error()
		}
		if !errors.Is(found, runtime.ErrImageGone) || strings.Contains(r.Ref, "@") {
			return resolved, nil
		}
	}
	digest, err := f.tags.lookUpDigest(r.Ref, "")
	if isUnreachable(err) && local != "" {
		return runtime.ResolvedImage{Digest: local, Warning: err.Error()}, nil
	}
	return runtime.ResolvedImage{Digest: digest}, err
}

// ImportImage imports an archive with the content "REFERENCE VERSION" as the image Digest(REFERENCE, VERSION).
func (f *Fake) ImportImage(ctx context.Context, archive io.Reader, _ int64) ([]runtime.ImportedImage, error) {
	if err := f.injectFault(ctx, "import"); err != nil {
		return nil, err
	}
	text, err := io.ReadAll(archive)
	ref, version, ok := strings.Cut(string(text), " ")
	if err != nil || !ok {
		return nil, fmt.Errorf("this is no archive: %w", err)
	}
	digest := Digest(ref, version)
	f.SetPresent(ref, digest)
	return []runtime.ImportedImage{{Name: runtime.NormalImage(ref), Digest: digest}}, nil
}
