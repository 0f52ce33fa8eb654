package image

import (
	"context"
	"fmt"
	"sync"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/runtime/internal/containerd"
)

const (
	// unpackedPart is the space that an unpacked layer takes, as a multiple of its size in the registry.
	unpackedPart = 2
	// spareRoom bytes stay free after a pull; on a small disk, the disk's size divided by sparePart.
	spareRoom = 32 << 20
	sparePart = 20
)

// disk is a file system on which containerd keeps images. Layers as they were fetched (packed) and the snapshots made of them (unpacked)
// can be on one disk or on two.
type disk struct {
	diskSpace
	dir              string
	packed, unpacked bool
}

// disks measures the disk of containerd's snapshots and, if it is another one and visible here, that of its content.
func (s *Store) disks(ctx context.Context) ([]disk, error) {
	dir, err := s.client.ImageDir(ctx)
	if err != nil {
		return nil, err
	}
	space, err := spaceOf(dir)
	if err != nil {
		return nil, err
	}
	list := []disk{{diskSpace: space, dir: dir, unpacked: true}}
	content, err := s.client.ContentDir(ctx)
	if err == nil && sameDisk(content, dir) {
		list[0].packed = true
	} else if err == nil {
		if space, err := spaceOf(content); err == nil {
			list = append(list, disk{diskSpace: space, dir: content, packed: true})
		}
	}
	return list, nil
}

func sameDisk(a, b string) bool {
	var inA, inB unix.Stat_t
	return unix.Stat(a, &inA) == nil && unix.Stat(b, &inB) == nil && inA.Dev == inB.Dev
}

// need returns the space that layers take on the disk, from their sizes in the registry: of those to fetch, and of those to unpack.
func (d disk) need(fetch, unpack int64) (bytes int64) {
	if d.packed {
		bytes += fetch
	}
	if d.unpacked {
		bytes += unpack * unpackedPart
	}
	return bytes
}

// room refuses a pull for which containerd's disks have no space, before the layers are fetched: a full disk harms the running containers.
// It also requests the space, so that Collect can remove unused images.
type room struct {
	store *Store
	disks []disk

	mu   sync.Mutex
	size int64 // of the layers that are to be fetched
}

// roomNow measures the free space. If containerd does not report its directories, or they are not visible here, nothing is refused.
func (s *Store) roomNow(ctx context.Context) *room {
	disks, _ := s.disks(ctx)
	return &room{store: s, disks: disks}
}

// refuse returns an error if layers of these sizes do not fit on a disk.
func (r *room) refuse(fetch, unpack int64) error {
	for _, d := range r.disks {
		if need, free := d.need(fetch, unpack), d.available-d.spare(); need > free {
			r.store.wanted.ask(unpack) // at least: layers that follow are not counted yet
			return fmt.Errorf("it needs about %d MiB more, and %d MiB are free in %s: %w", need>>20, max(free, 0)>>20, d.dir, unix.ENOSPC)
		}
	}
	return nil
}

// check is called with every part of an image before it is fetched.
func (r *room) check(ctx context.Context, desc ocispec.Descriptor) error {
	if !images.IsLayerType(desc.MediaType) {
		if err := containerd.CheckDocument(desc, desc.Size); err != nil {
			return err
		}
	}
	if _, err := r.store.client.ContentStore().Info(ctx, desc.Digest); err == nil || !errdefs.IsNotFound(err) {
		return nil // containerd has it already
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.size += desc.Size
	return r.refuse(r.size, r.size)
}
