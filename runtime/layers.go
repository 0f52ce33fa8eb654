package runtime

import (
	"context"
	"fmt"
	"strings"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"

	"github.com/picketd/picket/internal/sys/waitfor"
	"github.com/picketd/picket/runtime/internal/image"
)

// A container's writable layer is a snapshot in containerd. Usually it has the container's key, and is removed with the container. With
// ContainerConfig.Layers, successive containers use one snapshot, which a lease protects while there is no container.

// layersLease followed by ContainerConfig.Layers names that lease.
const layersLease = "picket-layers-"

// layerKey returns the key of a container's snapshot.
func layerKey(key string, c ContainerConfig, img *image.Unpacked) string {
	if c.Layers == "" {
		return key
	}
	return strings.Join([]string{"layer", c.Layers, c.Name, img.ChainID}, ".")
}

// prepareLayer returns the mounts of the container's writable layer, which it creates on top of the image's layers.
func (r *Runtime) prepareLayer(ctx context.Context, record containers.Container, c ContainerConfig, img *image.Unpacked) ([]mount.Mount, error) {
	defer waitfor.Step(ctx, "containerd's snapshotter "+record.Snapshotter)()

	var mounts []mount.Mount
	var err error
	if c.Layers == "" {
		mounts, err = r.createLayer(ctx, record, img)
	} else {
		mounts, err = r.openKeptLayer(ctx, record, c, img)
	}
	if err != nil {
		if errdefs.IsNotFound(err) {
			r.images.Local.Forget(img.Ref)
		}
		return nil, fmt.Errorf("cannot prepare the container's file system with snapshotter %s: %w", record.Snapshotter, r.client.MapError(err))
	}
	return mounts, nil
}

func (r *Runtime) createLayer(ctx context.Context, record containers.Container, img *image.Unpacked) ([]mount.Mount, error) {
	snapshots, key := r.client.SnapshotService(record.Snapshotter), record.SnapshotKey
	mounts, err := snapshots.Prepare(ctx, key, img.ChainID)
	if !errdefs.IsAlreadyExists(err) {
		return mounts, err
	}

	if err := snapshots.Remove(ctx, key); err != nil { // a create that was interrupted has left it
		return nil, err
	}
	return snapshots.Prepare(ctx, key, img.ChainID)
}

// openKeptLayer creates the layer for the first container of a name, and finds it for the others.
func (r *Runtime) openKeptLayer(ctx context.Context, record containers.Container, c ContainerConfig, img *image.Unpacked) ([]mount.Mount, error) {
	lease := layersLease + c.Layers
	if _, err := r.client.LeasesService().Create(ctx, leases.WithID(lease)); err != nil && !errdefs.IsAlreadyExists(err) {
		return nil, err
	}
	snapshots := r.client.SnapshotService(record.Snapshotter)
	mounts, err := snapshots.Prepare(leases.WithLease(r.client.Context(ctx), lease), record.SnapshotKey, img.ChainID)
	if !errdefs.IsAlreadyExists(err) {
		return mounts, err
	}

	// The task of the last container has the layer mounted, and overlayfs does not support a second mount.
	for _, key := range r.cache.keys() {
		if key == record.ID || r.cache.get(key).podUID != c.Pod.UID {
			continue
		}
		if err := r.monitor.deleteExitedTask(ctx, key); err != nil {
			return nil, err
		}
	}
	return snapshots.Mounts(ctx, record.SnapshotKey)
}

// removeLayer removes the container's writable layer, unless that outlasts it. The layer stays on disk if containerd no longer loads its
// snapshotter.
func (r *Runtime) removeLayer(ctx context.Context, key string) error {
	record, err := r.client.ContainerService().Get(ctx, key)
	if err != nil || record.Snapshotter == "" || record.SnapshotKey != key {
		return err
	}
	err = r.client.SnapshotService(record.Snapshotter).Remove(ctx, record.SnapshotKey)
	if errdefs.IsInvalidArgument(err) {
		r.log.Warn("cannot remove a container's file system; it remains on disk", "container", key, "snapshotter", record.Snapshotter, "error", err)
		return nil
	}
	return err
}

// RemoveLayers removes the groups of layers whose name matches, see ContainerConfig.Layers. A layer stays while a container has it.
func (r *Runtime) RemoveLayers(ctx context.Context, matches func(name string) bool) error {
	list, err := r.client.LeasesService().List(ctx)
	if err != nil {
		return fmt.Errorf("cannot list the kept files of containers: %w", r.client.MapError(err))
	}
	for _, lease := range list {
		if name, ok := strings.CutPrefix(lease.ID, layersLease); !ok || !matches(name) {
			continue
		}
		if err := r.client.LeasesService().Delete(ctx, lease, leases.SynchronousDelete); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("cannot remove the kept files of containers: %w", r.client.MapError(err))
		}
	}
	return nil
}
