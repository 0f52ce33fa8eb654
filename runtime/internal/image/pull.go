package image

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/semaphore"

	"github.com/picketd/picket/runtime/internal/containerd"
)

// maxParallelPulls bounds the images that are fetched at the same time, for all pods together. A kubelet's default is one, so that a small image
// waits for a large one. More than a few are not faster: most of the time is spent on unpacking, which takes disk and CPU time from the
// running containers.
const maxParallelPulls = 3

// errUnreachable: no registry answered. An image that is present may be used instead.
var errUnreachable = errors.New("registry cannot be reached")

// puller fetches images from registries and peers.
type puller struct {
	client *containerd.Client
	log    *slog.Logger
	local  *Local
	stats  *Stats
	disks  *diskGuard
	peers  Peers // nil if there are none

	hostDirs hostDirs
	logins   hostLogins
	limits   rateLimits
	slots    *semaphore.Weighted // limits the parallel pulls
	locks    keyedMutex
	traffic  traffic
}

// resolveAndPull resolves a name at the registry, and pulls the image unless it is present. It tries each login until one is accepted. The
// error is ErrUnavailable, errUnreachable or a pullError.
func (p *puller) resolveAndPull(ctx context.Context, image imageName, present presentImage, secrets []Credential) (result pullResult, err error) {
	err = p.logins.tryLogins(ctx, p.log, image, secrets, func(login Credential, all []Credential) (err error) {
		result, err = p.pullWithLogin(ctx, image, present, login, all)
		return err
	})
	return result, err
}

func (p *puller) pullWithLogin(ctx context.Context, image imageName, present presentImage, login Credential, all []Credential) (pullResult, error) {
	ctx = p.client.Context(ctx)
	g := p.openRegistry(ctx, image, login, all)
	defer g.close()
	if present.digest != "" {
		g.setIdleTimeout(resolveIdleTimeout)
	}
	desc := ocispec.Descriptor{Digest: image.digest}
	if image.digest == "" || present.digest != "" {
		var err error
		desc, err = g.resolve(ctx)
		if err != nil {
			return pullResult{}, p.classifyError(ctx, g, err)
		}
		if desc.Digest == present.digest {
			return pullResult{digest: desc.Digest}, nil
		}
	}
	g.setIdleTimeout(pullIdleTimeout)
	if err := p.pullImage(ctx, g, desc); err != nil {
		return pullResult{}, p.classifyError(ctx, g, err)
	}
	return pullResult{digest: desc.Digest, pulled: true}, nil
}

// pullImage fetches and unpacks an image. The image record is created last, so that an interrupted pull never counts as present. A lease
// keeps the fetched content, after a failure also for the next attempt. If desc has only a digest, it is completed from peers or the
// registry. Pulls of one image with different logins are serialized, so that later pulls find the content present.
func (p *puller) pullImage(ctx context.Context, g *registryClient, desc ocispec.Descriptor) (err error) {
	key := "image://" + desc.Digest.String()
	if err := p.locks.Lock(ctx, key); err != nil {
		return err
	}
	defer p.locks.Unlock(key)
	turn := &pullSlot{slots: p.slots}
	if err := turn.acquire(ctx); err != nil {
		return err
	}
	defer turn.release()
	ctx, unlease, err := pullLeases{p.client}.withLease(ctx, desc.Digest)
	if err != nil {
		return err
	}
	defer func() { unlease(err) }()
	snapshotter, err := p.client.Snapshotter(ctx)
	if err != nil {
		return err
	}
	parts, root := p.newPeerPull(ctx, g.image, desc.Digest, turn), desc.Digest
	defer parts.close()
	g.limits.shareWith(parts.exchange)
	defer func() { p.stats.recordReceived(ctx, root, parts.read.Load(), g.read.Load()) }()
	if desc.Size == 0 {
		desc, err = parts.resolveManifest(ctx, desc.Digest, func() (ocispec.Descriptor, error) { return g.resolve(ctx) })
		if err != nil {
			return err
		}
	}
	if err := p.local.preserveTagTarget(ctx, g.image.record, desc.Digest); err != nil && !errdefs.IsNotFound(err) {
		return err
	}
	_, err = p.client.Pull(ctx, g.image.record, client.WithPullUnpack, client.WithPullSnapshotter(snapshotter),
		client.WithUnpackOpts([]client.UnpackOpt{client.WithUnpackDuplicationSuppressor(&p.locks)}),
		client.WithResolver(staticResolver{g.resolver, desc}), client.WithImageHandlerWrapper(parts.wrapHandler))
	if errors.Is(err, errForeign) {
		// A record without layers takes no space, and saves this host from repeating the request.
		return errors.Join(err, p.local.putRecord(ctx, images.Image{Name: g.image.record, Target: desc}))
	}
	return err
}

// staticResolver returns a descriptor that is already known, instead of asking the registry again.
type staticResolver struct {
	remotes.Resolver
	desc ocispec.Descriptor
}

func (r staticResolver) Resolve(_ context.Context, ref string) (string, ocispec.Descriptor, error) {
	return ref, r.desc, nil
}

// classifyError converts an error of resolver, registry or containerd into one that fetch may return.
func (p *puller) classifyError(ctx context.Context, g *registryClient, err error) error {
	switch broken := p.client.ConnectionLost(err); {
	case ctx.Err() != nil:
		return ctx.Err()
	case broken != nil:
		return broken
	case isUnreachable(err) || (errdefs.IsNotFound(err) && g.lastFailed.Load()):
		// A mirror's "not found" does not mean that the upstream registry lacks the image.
		err = fmt.Errorf("%w: %w", errUnreachable, err)
	}
	return g.limits.annotateError(newPullError(g.image, err))
}

type pullResult struct {
	digest digest.Digest
	pulled bool // it was not present before
}

// sharedPulls merges concurrent requests for the same image and logins into one pull, which is cancelled when its last waiter leaves.
type sharedPulls struct {
	mu    sync.Mutex
	byKey map[string]*sharedPull
}

type sharedPull struct {
	waiting int
	cancel  context.CancelFunc
	done    chan struct{} // closed when result and err are set
	result  pullResult
	err     error
}

// do returns the result of pull, or ctx's error. pull's context has ctx's values, but does not end with ctx while other requests wait.
func (s *sharedPulls) do(ctx context.Context, key string, pull func(context.Context) (pullResult, error)) (pullResult, error) {
	p := s.joinOrStart(ctx, key, pull)
	select {
	case <-p.done:
		return p.result, p.err
	case <-ctx.Done():
		s.dropWaiter(key, p)
		return pullResult{}, ctx.Err()
	}
}

func (s *sharedPulls) joinOrStart(ctx context.Context, key string, pull func(context.Context) (pullResult, error)) *sharedPull {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.byKey[key]; p != nil {
		p.waiting++
		return p
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	p := &sharedPull{waiting: 1, cancel: cancel, done: make(chan struct{})}
	if s.byKey == nil {
		s.byKey = map[string]*sharedPull{}
	}
	s.byKey[key] = p
	go func() {
		defer cancel()
		p.result, p.err = pull(ctx)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.removeLocked(key, p)
		close(p.done)
	}()
	return p
}

// dropWaiter cancels a pull if no other request waits for it. Later requests start a new one.
func (s *sharedPulls) dropWaiter(key string, p *sharedPull) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.waiting--
	if p.waiting == 0 {
		s.removeLocked(key, p)
		p.cancel()
	}
}

func (s *sharedPulls) removeLocked(key string, p *sharedPull) {
	if s.byKey[key] == p {
		delete(s.byKey, key)
	}
}

// pullSlot is one pull's share of the limit on parallel pulls. A pull that only waits for peers releases its slot, so that it does not
// delay images that the registry could serve at once. If no slot is free when the pull resumes, it continues without a slot.
type pullSlot struct {
	slots *semaphore.Weighted

	mu             sync.Mutex
	acquired       bool
	parts, waiting int // blobs being fetched, and how many of them wait for a source
}

func (t *pullSlot) acquire(ctx context.Context) error {
	err := t.slots.Acquire(ctx, 1)
	t.acquired = err == nil
	return err
}

func (t *pullSlot) release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.acquired {
		t.slots.Release(1)
	}
}

// updateCounts adds to the counters, and releases or reacquires the slot accordingly.
func (t *pullSlot) updateCounts(parts, waiting int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.parts += parts
	t.waiting += waiting
	switch onlyWaits := t.waiting > 0 && t.waiting == t.parts; {
	case onlyWaits && t.acquired:
		t.slots.Release(1)
		t.acquired = false
	case !onlyWaits && !t.acquired:
		t.acquired = t.slots.TryAcquire(1)
	}
}

// lookUpDigest resolves a reference at the registry, trying each login until one is accepted.
func (p *puller) lookUpDigest(ctx context.Context, name imageName, secrets []Credential) (d digest.Digest, err error) {
	ctx = p.client.Context(ctx)
	err = p.logins.tryLogins(ctx, p.log, name, secrets, func(login Credential, all []Credential) (err error) {
		d, err = p.lookUpWithLogin(ctx, name, login, all, resolveIdleTimeout)
		return err
	})
	return d, err
}

func (p *puller) lookUpWithLogin(ctx context.Context, name imageName, login Credential, all []Credential, idle time.Duration) (digest.Digest, error) {
	g := p.openRegistry(ctx, name, login, all)
	defer g.close()
	g.setIdleTimeout(idle)
	desc, err := g.resolve(ctx)
	if err != nil {
		return "", p.classifyError(ctx, g, err)
	}
	return desc.Digest, nil
}
