package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/continuity/fs"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/picketd/picket/runtime/internal/containerd"
)

// Unpacked has the data of an image that its containers need. It never changes after its creation.
type Unpacked struct {
	Ref     string
	Digest  string // of the manifest or index that Ref named when it was read
	ChainID string // the snapshot of its top layer
	Config  ocispec.ImageConfig
	// Passwd and Group are the image's /etc/passwd and /etc/group, nil if there is none.
	Passwd, Group []byte
}

// Unpacked reads an image that Ensure made present. Ensure calls it too, so that the first start finds it cached.
func (s *Store) Unpacked(ctx context.Context, ref string) (*Unpacked, error) {
	if i, ok := s.cache.Load(ref); ok {
		return i.(*Unpacked), nil
	}
	name, err := parseImageName(ref)
	if err != nil {
		return nil, err
	}
	record, err := s.imageRecord(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("cannot look up image %s: %w", ref, err)
	}
	config, err := s.imageConfig(ctx, record.Target)
	if err != nil {
		return nil, fmt.Errorf("cannot read the configuration of image %s: %w", ref, err)
	}
	i := &Unpacked{
		Ref: ref, Digest: record.Target.Digest.String(), ChainID: identity.ChainID(config.RootFS.DiffIDs).String(), Config: config.Config,
	}
	if err := s.readAccounts(ctx, i); err != nil {
		return nil, err
	}
	s.cache.Store(ref, i)
	return i, nil
}

// Forget must be called when containerd no longer has the file system of an image that Unpacked returned.
func (s *Store) Forget(ref string) { s.cache.Delete(ref) }

// forgetDigest is Forget for all names of an image.
func (s *Store) forgetDigest(digest digest.Digest) {
	s.cache.Range(func(ref, i any) bool {
		if i.(*Unpacked).Digest == digest.String() {
			s.cache.Delete(ref)
		}
		return true
	})
}

// readAccounts reads the image's users and groups through a view of its file system.
func (s *Store) readAccounts(ctx context.Context, i *Unpacked) error {
	snapshots, err := s.client.Snapshots(ctx)
	if err != nil {
		return err
	}
	ctx, done, err := s.client.WithLease(s.client.Context(ctx)) // protects the view from garbage collection, and expires if the agent dies
	if err != nil {
		return fmt.Errorf("cannot get a lease: %w", s.client.MapError(err))
	}
	defer func() { _ = done(ctx) }() // it expires by itself
	key := fmt.Sprintf("accounts-%d-%s", time.Now().UnixNano(), i.ChainID)
	mounts, err := snapshots.View(ctx, key, i.ChainID)
	if err != nil {
		return fmt.Errorf("cannot look into image %s: %w", i.Ref, s.client.MapError(err))
	}
	defer func() { _ = snapshots.Remove(context.WithoutCancel(ctx), key) }() // the lease's end does it too
	err = mount.WithReadonlyTempMount(ctx, mounts, func(root string) error {
		var err error
		if i.Passwd, err = readInside(root, "/etc/passwd"); err == nil {
			i.Group, err = readInside(root, "/etc/group")
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("cannot read the users of image %s: %w", i.Ref, err)
	}
	return nil
}

// accountsLimit bounds /etc/passwd and /etc/group, which are untrusted.
const accountsLimit = 1 << 20

// readInside reads a file of an image. It follows symbolic links, but only inside root. It returns nil when there is no such file.
func readInside(root, name string) ([]byte, error) {
	path, err := fs.RootPath(root, name)
	if err != nil {
		return nil, fmt.Errorf("cannot resolve %s: %w", name, err)
	}
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return nil, nil // no readable file
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("cannot open %s: %w", name, err)
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, accountsLimit))
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", name, err)
	}
	return data, nil
}

// volumesLease is the first part of a lease's name; the pod's uid follows. The lease keeps containerd's garbage collector from removing
// the images that the pod has mounted.
const volumesLease = "picket-volumes-"

// MountedFor lists the pods for which images are mounted.
func (s *Store) MountedFor() (podUIDs []string) {
	s.mounted.Range(func(uid, _ any) bool {
		podUIDs = append(podUIDs, uid.(string))
		return true
	})
	return podUIDs
}

// Mount mounts the file system of an image at dir, read-only, unless something is mounted there. containerd keeps the image until
// Release. ErrNotFound: the image is gone.
func (s *Store) Mount(ctx context.Context, podUID, ref, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("cannot make mount point: %w", err)
	}
	resolved, err := filepath.EvalSymlinks(dir) // as the kernel lists it
	if err != nil {
		return fmt.Errorf("cannot resolve mount point: %w", err)
	}
	if at, err := mount.Lookup(resolved); err != nil || at.Mountpoint == resolved {
		return err
	}
	img, err := s.Unpacked(ctx, ref)
	if err != nil || img.ChainID == "" {
		return err // an image without layers is an empty directory
	}
	snapshots, err := s.client.Snapshots(ctx)
	if err != nil {
		return err
	}
	lease := volumesLease + podUID
	s.mounted.Store(podUID, true)
	if _, err := s.client.LeasesService().Create(ctx, leases.WithID(lease)); err != nil && !errdefs.IsAlreadyExists(err) {
		return fmt.Errorf("cannot get a lease: %w", s.client.MapError(err))
	}
	key := lease + dir
	mounts, err := snapshots.View(leases.WithLease(s.client.Context(ctx), lease), key, img.ChainID)
	if errdefs.IsAlreadyExists(err) { // it was created before a reboot
		mounts, err = snapshots.Mounts(ctx, key)
	}
	if err = s.client.MapError(err); err != nil {
		if errors.Is(err, containerd.ErrNotFound) {
			s.Forget(ref)
		}
		return fmt.Errorf("cannot look into image %s: %w", ref, err)
	}
	if err := mount.All(mounts, dir); err != nil {
		return fmt.Errorf("cannot mount image %s: %w", ref, err)
	}
	return nil
}

// Release lets containerd remove the snapshots that Mount created for a pod.
func (s *Store) Release(ctx context.Context, podUID string) error {
	if _, ok := s.mounted.Load(podUID); !ok {
		return nil
	}
	err := s.client.LeasesService().Delete(ctx, leases.Lease{ID: volumesLease + podUID})
	if err = s.client.MapError(err); err != nil && !errors.Is(err, containerd.ErrNotFound) {
		return fmt.Errorf("cannot give back the images of the pod's volumes: %w", err)
	}
	s.mounted.Delete(podUID)
	return nil
}

// FindMounted finds the pods for which an earlier agent has mounted images.
func (s *Store) FindMounted(ctx context.Context) error {
	list, err := s.client.LeasesService().List(ctx)
	if err != nil {
		return fmt.Errorf("cannot list leases: %w", s.client.MapError(err))
	}
	for _, lease := range list {
		if uid, ok := strings.CutPrefix(lease.ID, volumesLease); ok {
			s.mounted.Store(uid, true)
		}
	}
	return nil
}
