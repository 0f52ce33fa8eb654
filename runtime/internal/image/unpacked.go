package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/continuity/fs"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/picketd/picket/runtime/internal/containerd"
)

// Unpacked has the data of an image that its containers need. The exported fields never change after its creation.
type Unpacked struct {
	Ref     string
	Digest  string // of the manifest or index that Ref named when it was read
	ChainID string // the snapshot of its top layer
	Config  ocispec.ImageConfig
	// HealthCheck is not a part of OCI's configuration.
	HealthCheck HealthCheck
	// Passwd and Group are the image's /etc/passwd and /etc/group, nil if there is none.
	Passwd, Group []byte

	target ocispec.Descriptor
	named  atomic.Bool // containerd has a record with the name Ref
}

// Unpacked reads an image that Ensure made present. Ensure calls it too, so that the first start finds it cached.
func (l *Local) Unpacked(ctx context.Context, ref string) (*Unpacked, error) {
	if IsHost(ref) {
		return unpackedHostImage(), nil
	}
	if i, ok := l.cache.Load(ref); ok {
		return i.(*Unpacked), nil
	}
	name, err := parseImageName(ref)
	if err != nil {
		return nil, err
	}
	record, err := l.imageRecord(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("cannot look up image %s: %w", ref, err)
	}
	config, err := l.imageConfig(ctx, record.Target)
	if err != nil {
		return nil, fmt.Errorf("cannot read the configuration of image %s: %w", ref, err)
	}
	i := &Unpacked{
		Ref: ref, Digest: record.Target.Digest.String(), ChainID: identity.ChainID(config.RootFS.DiffIDs).String(),
		Config: config.Config.ImageConfig, HealthCheck: healthCheckOf(config.Config.DockerOCIImageConfigExt), target: record.Target,
	}
	if err := l.readAccounts(ctx, i); err != nil {
		return nil, err
	}
	l.cache.Store(ref, i)
	return i, nil
}

// AddName lets other programs look up an image by the reference in a container's record, as monitors do. That reference has a digest,
// because a tag can move. After a failure, the next container tries again.
func (l *Local) AddName(ctx context.Context, i *Unpacked) {
	if !strings.Contains(i.Ref, "@") || IsHost(i.Ref) || i.named.Load() {
		return
	}
	if _, err := l.client.ImageService().Create(ctx, images.Image{Name: i.Ref, Target: i.target}); err != nil && !errdefs.IsAlreadyExists(err) {
		l.log.Warn("cannot name an image; monitors will not find it", "image", i.Ref, "error", l.client.MapError(err))
		return
	}
	i.named.Store(true)
}

// isAddedName reports whether a name has both a tag and a digest. No pull creates such a record.
func isAddedName(name string) bool {
	parsed, err := parseImageName(name)
	return err == nil && parsed.digest != "" && parsed.record != name
}

// Forget must be called when containerd no longer has the file system of an image that Unpacked returned.
func (l *Local) Forget(ref string) { l.cache.Delete(ref) }

// forgetDigest is Forget for all names of an image.
func (l *Local) forgetDigest(digest digest.Digest) {
	for ref, i := range l.cache.Range {
		if i.(*Unpacked).Digest == digest.String() {
			l.cache.Delete(ref)
		}
	}
}

// readAccounts reads the image's users and groups through a view of its file system.
func (l *Local) readAccounts(ctx context.Context, i *Unpacked) error {
	snapshots, err := l.client.Snapshots(ctx)
	if err != nil {
		return err
	}
	ctx, done, err := l.client.WithLease(l.client.Context(ctx)) // protects the view from garbage collection, and expires if the agent dies
	if err != nil {
		return fmt.Errorf("cannot get a lease: %w", l.client.MapError(err))
	}
	defer func() { _ = done(ctx) }() // it expires by itself
	key := fmt.Sprintf("accounts-%d-%s", time.Now().UnixNano(), i.ChainID)
	mounts, err := snapshots.View(ctx, key, i.ChainID)
	if err != nil {
		return fmt.Errorf("cannot read the files of image %s: %w", i.Ref, l.client.MapError(err))
	}
	defer func() { _ = snapshots.Remove(context.WithoutCancel(ctx), key) }() // the lease's end does it too
	err = mount.WithReadonlyTempMount(ctx, mounts, func(root string) (err error) {
		i.Passwd, err = readInside(root, "/etc/passwd")
		if err == nil {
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

// volumesLease followed by a pod's UID names the lease that protects the pod's mounted images from garbage collection.
const volumesLease = "picket-volumes-"

// Volumes mounts images as volumes of pods.
type Volumes struct {
	client  *containerd.Client
	local   *Local
	mounted sync.Map // the UIDs of the pods that have a lease
}

// MountedFor lists the pods for which images are mounted.
func (v *Volumes) MountedFor() (podUIDs []string) {
	for uid := range v.mounted.Range {
		podUIDs = append(podUIDs, uid.(string))
	}
	return podUIDs
}

// Mount mounts an image read-only at dir, unless dir is a mount point, and leases it until Release. ErrNotFound: the image is gone.
func (v *Volumes) Mount(ctx context.Context, podUID, ref, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("cannot create mount point: %w", err)
	}
	resolved, err := filepath.EvalSymlinks(dir) // as the kernel lists it
	if err != nil {
		return fmt.Errorf("cannot resolve mount point: %w", err)
	}
	if at, err := mount.Lookup(resolved); err != nil || at.Mountpoint == resolved {
		return err
	}
	img, err := v.local.Unpacked(ctx, ref)
	if err != nil || img.ChainID == "" {
		return err // an image without layers is an empty directory
	}
	snapshots, err := v.client.Snapshots(ctx)
	if err != nil {
		return err
	}
	lease := volumesLease + podUID
	v.mounted.Store(podUID, true)
	if _, err := v.client.LeasesService().Create(ctx, leases.WithID(lease)); err != nil && !errdefs.IsAlreadyExists(err) {
		return fmt.Errorf("cannot get a lease: %w", v.client.MapError(err))
	}
	key := lease + dir
	mounts, err := snapshots.View(leases.WithLease(v.client.Context(ctx), lease), key, img.ChainID)
	if errdefs.IsAlreadyExists(err) { // it was created before a reboot
		mounts, err = snapshots.Mounts(ctx, key)
	}
	if err = v.client.MapError(err); err != nil {
		if errors.Is(err, containerd.ErrNotFound) {
			v.local.Forget(ref)
		}
		return fmt.Errorf("cannot read the files of image %s: %w", ref, err)
	}
	if err := mount.All(mounts, dir); err != nil {
		return fmt.Errorf("cannot mount image %s: %w", ref, err)
	}
	return nil
}

// Release lets containerd remove the snapshots that Mount created for a pod.
func (v *Volumes) Release(ctx context.Context, podUID string) error {
	if _, ok := v.mounted.Load(podUID); !ok {
		return nil
	}
	err := v.client.LeasesService().Delete(ctx, leases.Lease{ID: volumesLease + podUID})
	if err = v.client.MapError(err); err != nil && !errors.Is(err, containerd.ErrNotFound) {
		return fmt.Errorf("cannot release the images of the pod's volumes: %w", err)
	}
	v.mounted.Delete(podUID)
	return nil
}

// FindMounted finds the pods for which an earlier agent has mounted images.
func (v *Volumes) FindMounted(ctx context.Context) error {
	list, err := v.client.LeasesService().List(ctx)
	if err != nil {
		return fmt.Errorf("cannot list leases: %w", v.client.MapError(err))
	}
	for _, lease := range list {
		if uid, ok := strings.CutPrefix(lease.ID, volumesLease); ok {
			v.mounted.Store(uid, true)
		}
	}
	return nil
}
