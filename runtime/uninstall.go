package runtime

import (
	"context"
	"errors"
	"os"
	"path/filepath"
)

// Uninstall removes what stays on the host after its last pod: the images, the containerd namespace, and the built-in network's bridge
// with its firewall rules. Call it when no container is left.
func (r *Runtime) Uninstall(ctx context.Context) error {
	for _, pattern := range []string{"/sys/fs/cgroup/picket", "/sys/fs/cgroup/*/picket"} { // the pods' parent in cgroup v2, and in v1
		parents, _ := filepath.Glob(pattern)
		for _, parent := range parents {
			_ = os.Remove(parent) // fails if it contains pods of another agent
		}
	}
	return errors.Join(r.images.GC.Uninstall(ctx), r.network.Uninstall(ctx))
}

// UninstallOrphans kills the containers of a containerd that was removed from the host, which leaves them running, and removes their
// network.
func (r *Runtime) UninstallOrphans(ctx context.Context) error {
	if err := r.tasks.KillOrphans(); err != nil {
		return err
	}
	uids, err := r.PodUIDs(ctx)
	if err != nil {
		return err
	}
	for _, uid := range uids {
		if err := r.network.Detach(ctx, uid); err != nil {
			r.log.Warn("firewall rules of a pod stay until the next boot", "pod", uid, "error", err) // the plugins may be gone too
		}
	}
	return r.network.Uninstall(ctx)
}
