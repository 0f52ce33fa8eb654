package image

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/picketd/picket/runtime/internal/containerd"
)

// Peers are the other hosts of the fleet, which may have images that this one needs.
type Peers interface {
	// Begin starts the exchange for an image digest. repository is in the format of Repository. It returns nil if there are no peers.
	Begin(ctx context.Context, repository, digest string) Exchange
}

// Exchange selects the sources of the blobs of one image. It is safe for concurrent use.
type Exchange interface {
	// Source waits for a host from which to fetch a blob; "" means the registry. size is 0 if unknown. It returns an error if no host has
	// the blob and the registry has failed. Done must be called before the same blob is requested again.
	Source(ctx context.Context, blob string, size int64) (host string, err error)
	// Open reads a blob from a host, starting at offset. size is the size of the whole blob.
	Open(ctx context.Context, host, blob string, offset int64) (content io.ReadCloser, size int64, err error)
	// Done reports that this host now has a blob, or why it could not fetch the blob from a source.
	Done(blob, host string, err error)
	Close()
}

const (
	// peerIdleTimeout is how long a peer may send nothing before the download resumes from the next peer.
	peerIdleTimeout = 10 * time.Second
	// minPeerSpeed is the speed, in bytes per second, below which the rest of a blob comes from another host.
	minPeerSpeed = 64 << 10
)

type onlyRegistryKey struct{}

// OnlyRegistry returns a context for Ensure with which no part of the image comes from other hosts.
func OnlyRegistry(ctx context.Context) context.Context {
	return context.WithValue(ctx, onlyRegistryKey{}, true)
}

func onlyRegistry(ctx context.Context) bool { return ctx.Value(onlyRegistryKey{}) != nil }

// traffic counts the image bytes received, by source.
type traffic struct{ peers, registries atomic.Int64 }

// byteCounter counts the bytes of one pull, and adds them to a total.
type byteCounter struct {
	atomic.Int64
	total *atomic.Int64
}

func (m *byteCounter) countBytes(n int) {
	m.Add(int64(n))
	m.total.Add(int64(n))
}

// peerPull is one pull of an image whose parts may come from other hosts.
type peerPull struct {
	local    *Local
	image    digest.Digest
	space    *spaceCheck
	exchange Exchange // nil if everything comes from the registry
	slot     *pullSlot
	read     byteCounter
	// root is the manifest's digest if this host was chosen to fetch the manifest from the registry, and has already resolved it there.
	root atomic.Pointer[digest.Digest]
	// fetching is read-locked while a part is fetched.
	fetching sync.RWMutex
}

// newPeerPull prepares the pull of an image. The caller closes it.
func (p *puller) newPeerPull(ctx context.Context, image imageName, d digest.Digest, turn *pullSlot) *peerPull {
	pull := &peerPull{local: p.local, image: d, space: p.disks.newSpaceCheck(ctx), slot: turn, read: byteCounter{total: &p.traffic.peers}}
	if p.peers != nil && !onlyRegistry(ctx) {
		pull.exchange = p.peers.Begin(ctx, withoutPort(image.repository), d.String())
	}
	return pull
}

func (p *peerPull) close() {
	if p.exchange != nil {
		p.exchange.Close()
	}
}

// waitForSource waits for the host from which to fetch a blob. Meanwhile another pull may use this pull's slot.
func (p *peerPull) waitForSource(ctx context.Context, blob digest.Digest, size int64) (host string, err error) {
	p.slot.updateCounts(0, 1)
	defer p.slot.updateCounts(0, -1)
	return p.exchange.Source(ctx, blob.String(), size)
}

// wrapHandler returns a handler for all parts of an image. next fetches a part from the registry unless containerd has it.
func (p *peerPull) wrapHandler(next images.Handler) images.Handler {
	return images.HandlerFunc(func(ctx context.Context, desc ocispec.Descriptor) (children []ocispec.Descriptor, err error) {
		if err := p.space.checkBlob(ctx, desc); err != nil {
			return nil, err
		}
		p.fetching.RLock()
		err = p.fetchBlob(ctx, desc, func() (err error) {
			children, err = next.Handle(ctx, desc)
			if errdefs.IsFailedPrecondition(err) { // the digest is wrong: the next attempt must not resume this download
				p.abortIngest(ctx, remotes.MakeRefKey(ctx, desc))
			}
			return err
		})
		p.fetching.RUnlock()
		if hasStatus(err) {
			// The error would cancel the other layers and lose the bytes in flight. The registry is reachable, so let them finish.
			p.fetching.Lock()
			defer p.fetching.Unlock()
		}
		if err == nil && images.IsConfigType(desc.MediaType) && isOnlyOwnPlatform(ctx) && p.local.isForeign(ctx, p.image.String()) {
			return nil, errForeign // containerd's client fetches the layers after the configuration
		}
		return children, err
	})
}

// abortIngest removes a partial download.
func (p *peerPull) abortIngest(ctx context.Context, ingest string) {
	if err := p.local.client.ContentStore().Abort(ctx, ingest); err != nil && !errdefs.IsNotFound(err) {
		p.local.log.Debug("cannot remove a partial download; it remains until containerd removes it", "ingest", ingest, "error", err)
	}
}

// fetchBlob fetches a blob from peers if possible, and calls then, which fetches the blob from the registry if it is still missing.
func (p *peerPull) fetchBlob(ctx context.Context, desc ocispec.Descriptor, then func() error) error {
	if p.exchange == nil {
		return then()
	}
	p.slot.updateCounts(1, 0)
	defer p.slot.updateCounts(-1, 0)
	var failed error // of the registry
	for {
		present, err := p.fetchFromPeers(ctx, desc)
		if err != nil {
			if failed != nil && ctx.Err() == nil {
				return failed
			}
			return err
		}
		err = then()
		switch {
		case err == nil:
			p.exchange.Done(desc.Digest.String(), "", nil)
			return nil
		case present || ctx.Err() != nil || p.isLocalFailure(err):
			return err
		}
		failed = err
		p.exchange.Done(desc.Digest.String(), "", errors.New(describePullError(err))) // other hosts show this
	}
}

// isLocalFailure reports whether this host's disk or containerd caused an error, so that another source does not help.
func (p *peerPull) isLocalFailure(err error) bool {
	return isNoSpace(err) || p.local.client.ConnectionLost(err) != nil
}

// fetchFromPeers fetches a blob from peers unless containerd has it. It reports false if the blob must come from the registry.
func (p *peerPull) fetchFromPeers(ctx context.Context, desc ocispec.Descriptor) (present bool, err error) {
	if present, err := p.local.adoptBlob(ctx, desc); present || err != nil {
		return present, err
	}
	if root := p.root.Swap(nil); root != nil && *root == desc.Digest {
		return false, nil
	}
	name := desc.Digest.String()
	for {
		host, err := p.waitForSource(ctx, desc.Digest, desc.Size)
		if host == "" {
			// Do not resume from the registry: if the first bytes are corrupt, containerd would reject the blob on every attempt.
			p.abortIngest(ctx, peerIngestRef(desc))
			return false, err
		}
		err = p.copyFromPeer(ctx, host, desc)
		switch {
		case err == nil:
			return true, nil
		case ctx.Err() != nil:
			return false, ctx.Err()
		case p.isLocalFailure(err):
			return false, err
		}
		p.local.log.Info("cannot download an image blob from another host", "host", host, "digest", name, "error", err)
		p.exchange.Done(name, host, err)
	}
}

// peerIngestRef returns the ingest reference for a blob from peers. Downloads from a registry use a different reference.
func peerIngestRef(desc ocispec.Descriptor) string { return "picket-peers-" + desc.Digest.String() }

// copyFromPeer fetches a blob from a host, resuming a partial download. containerd verifies the digest.
func (p *peerPull) copyFromPeer(ctx context.Context, host string, desc ocispec.Descriptor) error {
	store, ref := p.local.client.ContentStore(), peerIngestRef(desc)
	for {
		w, err := content.OpenWriter(ctx, store, content.WithRef(ref), content.WithDescriptor(desc))
		if errdefs.IsAlreadyExists(err) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("cannot write to containerd: %w", err)
		}
		began, err := w.Status()
		if err == nil {
			err = p.writeFromPeer(ctx, w, host, desc)
		}
		_ = w.Close() // the partial download is kept
		if !errdefs.IsFailedPrecondition(err) {
			return err
		}
		if abort := store.Abort(ctx, ref); abort != nil && !errdefs.IsNotFound(abort) {
			return errors.Join(err, abort)
		}
		if began.Offset == 0 {
			return fmt.Errorf("%s sent content that does not match the digest: %w", host, err)
		}
		// The corrupt bytes may have come from another peer, so fetch the whole blob from this peer.
	}
}

func (p *peerPull) writeFromPeer(ctx context.Context, w content.Writer, host string, desc ocispec.Descriptor) error {
	ctx, cancel := context.WithTimeout(ctx, 3*peerIdleTimeout+time.Duration(desc.Size/minPeerSpeed)*time.Second)
	defer cancel()
	r := &peerBlob{ctx: ctx, cancel: cancel, pull: p, host: host, desc: desc}
	defer r.Close()
	return content.Copy(ctx, w, r, desc.Size, desc.Digest)
}

// peerBlob reads a blob of another host. It sends the request when the first byte is read, because only then the offset is known.
type peerBlob struct {
	ctx    context.Context
	cancel context.CancelFunc
	pull   *peerPull
	host   string
	desc   ocispec.Descriptor
	offset int64
	body   io.ReadCloser
}

func (b *peerBlob) Seek(offset int64, _ int) (int64, error) {
	b.Close()
	b.offset = offset
	return offset, nil
}

func (b *peerBlob) Read(p []byte) (int, error) {
	if b.offset == b.desc.Size && b.body == nil {
		return 0, io.EOF // the download was complete, but not committed
	}
	if b.body == nil {
		body, size, err := b.pull.exchange.Open(b.ctx, b.host, b.desc.Digest.String(), b.offset)
		if err != nil {
			return 0, err
		}
		b.body = &idleTimeoutBody{body, &idleTimer{limit: peerIdleTimeout, cancel: b.cancel}, &b.pull.read}
		if size != b.desc.Size {
			return 0, fmt.Errorf("%s reports a blob size of %d bytes, expected %d", b.host, size, b.desc.Size)
		}
	}
	return b.body.Read(p)
}

func (b *peerBlob) Close() {
	if b.body != nil {
		_ = b.body.Close()
		b.body = nil
	}
}

// resolveManifest returns the descriptor of an image whose digest is known. Only if no other host has its manifest, resolve asks the registry.
func (p *peerPull) resolveManifest(ctx context.Context, d digest.Digest, resolve func() (ocispec.Descriptor, error)) (desc ocispec.Descriptor, err error) {
	if p.exchange == nil {
		return resolve()
	}
	p.slot.updateCounts(1, 0)
	defer p.slot.updateCounts(-1, 0)
	var failed error
	for {
		if present, err := p.local.adoptBlob(ctx, ocispec.Descriptor{Digest: d}); present || err != nil {
			if err != nil {
				return desc, err
			}
			return p.local.manifestDescriptor(ctx, d)
		}
		host, err := p.waitForSource(ctx, d, 0)
		switch {
		case err != nil && failed != nil && ctx.Err() == nil:
			return desc, failed
		case err != nil:
			return desc, err
		case host == "":
			desc, failed = resolve()
			if failed == nil || ctx.Err() != nil {
				p.root.Store(&d)
				return desc, failed
			}
			err = errors.New(describePullError(failed)) // other hosts show this
		default:
			err = p.fetchManifest(ctx, host, d)
		}
		if err != nil {
			p.exchange.Done(d.String(), host, err)
		}
	}
}

func (p *peerPull) fetchManifest(ctx context.Context, host string, d digest.Digest) error {
	ctx, cancel := context.WithTimeout(ctx, peerIdleTimeout)
	defer cancel()
	body, size, err := p.exchange.Open(ctx, host, d.String(), 0)
	if err != nil {
		return err
	}
	defer body.Close()
	if size > containerd.ManifestLimit {
		return fmt.Errorf("%s is too large for a manifest: %d bytes", d, size)
	}
	data, err := io.ReadAll(io.LimitReader(body, size+1))
	p.read.countBytes(len(data))
	if err != nil {
		return err
	}
	if d.Algorithm().FromBytes(data) != d {
		return fmt.Errorf("%s sent content that does not match the digest %s", host, d)
	}
	desc := ocispec.Descriptor{Digest: d, Size: int64(len(data))}
	if err := content.WriteBlob(ctx, p.local.client.ContentStore(), peerIngestRef(desc), bytes.NewReader(data), desc); err != nil {
		return fmt.Errorf("cannot write to containerd: %w", err)
	}
	return nil
}
