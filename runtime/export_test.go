//go:build realhost

package runtime

import (
	"context"
	"time"
)

// RemovePodCgroup is what TearDownPod does about cgroups.
func (r *Runtime) RemovePodCgroup(ctx context.Context, parent string) error {
	return r.cgroups.RemovePod(ctx, parent)
}

// CollectImagesAt is CollectImages as if it were called at another time.
func (r *Runtime) CollectImagesAt(ctx context.Context, pinned []string, now time.Time) (ImageCollection, error) {
	c, err := r.images.GC.Collect(ctx, r.cfg.ImageGC, pinned, now)
	return ImageCollection(c), err
}

// Native translates an error of containerd's.
func (r *Runtime) Native(err error) error { return r.client.MapError(err) }

// Release is what StartContainer does before it calls containerd.
func (r *Runtime) Release(ctx context.Context, id string) bool {
	return r.tasks.Release(ctx, containerKey(id))
}

// WatchLogWriter is what StartContainer does once the container runs as process pid.
func (r *Runtime) WatchLogWriter(c ContainerConfig, pid int) {
	key := containerKey(c.ID)
	r.cache.add(key, cachedContainer{id: c.ID, podUID: c.Pod.UID, hasLogWriter: true})
	r.monitor.watchLogWriter(key, pid)
}

// ConfinesAll says whether containerd is configured to give SELinux labels to all containers.
func (r *Runtime) ConfinesAll(ctx context.Context) (bool, error) { return r.client.SELinuxEnabled(ctx) }
