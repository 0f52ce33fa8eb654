package pod

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/sys/waitfor"
)

// volumes manages a pod's volumes below <dir>/volumes. It is idempotent, so a restarted agent can use it while containers run.
type volumes struct{ resolver }

func (x *executor) newVolumes(ips []string) volumes { return volumes{x.newResolver(ips)} }

func (x *executor) newResolver(ips []string) resolver {
	r := resolver{pod: x.latest.Load(), dir: x.dir, host: x.cfg.Host(), ips: ips, objects: x.cfg.Objects, seccompDir: x.cfg.SeccompDir}
	r.hidesKubernetes = dockerlike.HasDefaults(r.pod.Annotations) && !asksForAPI(r.pod)
	if x.cfg.API != nil && x.cfg.API.Serves(r.pod) && !r.hidesKubernetes {
		r.api = x.cfg.API
	}
	return r
}

// path returns a volume's path on the host.
func (v volumes) path(volume *corev1.Volume) string {
	if volume.HostPath != nil {
		return volume.HostPath.Path
	}
	return filepath.Join(v.dir, "volumes", volume.Name)
}

// isSkipped reports whether a volume depends on something outside the pod, and no container mounts it. As with the kubelet, it cannot keep
// the pod from starting.
func (v volumes) isSkipped(volume *corev1.Volume) bool {
	return volume.EmptyDir == nil && volume.DownwardAPI == nil && !podspec.UsesVolume(&v.pod.Spec, volume.Name)
}

// mountAll creates all volumes that are not skipped.
func (v volumes) mountAll(ctx context.Context) error { return v.mountEach(ctx, v.mountOne) }

// mountAhead creates the volumes of a warm pod. It only checks host paths, see checkHostPathAhead.
func (v volumes) mountAhead(ctx context.Context, writable []string) error {
	return v.mountEach(ctx, func(volume *corev1.Volume) error {
		if volume.HostPath != nil {
			return checkHostPathAhead(v.hostPathOf(volume), writable)
		}
		return v.mountOne(volume)
	})
}

// needsRemount reports whether volumes that were created ahead may be incomplete or outdated when the pod may run.
func needsRemount(pod *corev1.Pod) bool {
	return hasLiveVolumes(pod) || slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.HostPath != nil })
}

func (v volumes) mountEach(ctx context.Context, mount func(*corev1.Volume) error) error {
	if err := os.MkdirAll(filepath.Join(v.dir, "volumes"), 0o750); err != nil {
		return fmt.Errorf("cannot create the pod's directory: %w", err)
	}
	return v.forEach(ctx, mount)
}

// forEach calls mount for each volume that is not skipped, until it fails.
func (v volumes) forEach(ctx context.Context, mount func(*corev1.Volume) error) error {
	for i := range v.pod.Spec.Volumes {
		if err := ctx.Err(); err != nil {
			return err
		}
		volume := &v.pod.Spec.Volumes[i]
		if v.isSkipped(volume) {
			continue
		}
		done := waitfor.Step(ctx, volumeSubject(volume))
		err := mount(volume)
		done()
		if err != nil {
			return fmt.Errorf("MountVolume.SetUp failed for volume %q: %w", volume.Name, err)
		}
	}
	return nil
}

// volumeSubject describes a volume for package waitfor.
func volumeSubject(volume *corev1.Volume) string {
	if volume.HostPath != nil {
		return fmt.Sprintf("the host path %s of volume %q", volume.HostPath.Path, volume.Name)
	}
	return fmt.Sprintf("the files of volume %q", volume.Name)
}

// refreshAll updates the volumes that are made of API objects.
func (v volumes) refreshAll(ctx context.Context) error {
	var failed error
	for i := range v.pod.Spec.Volumes {
		if err := ctx.Err(); err != nil {
			return err
		}
		volume := &v.pod.Spec.Volumes[i]
		if !isPayload(volume) || (v.isSkipped(volume) && !isDirectory(v.path(volume))) {
			continue
		}
		if err := v.mountOne(volume); err != nil {
			failed = errors.Join(failed, fmt.Errorf("cannot update volume %q, so it keeps its old content: %w", volume.Name, err))
		}
	}
	return failed
}

func (v volumes) mountOne(volume *corev1.Volume) error {
	switch {
	case volume.HostPath != nil:
		return prepareHostPath(v.hostPathOf(volume))
	case volume.Image != nil:
		return nil // mountImages has done it
	case volume.EmptyDir != nil || volume.VolumeSource == (corev1.VolumeSource{}):
		return v.mountEmptyDir(volume)
	}
	v.hasFiles = hasPayload(v.path(volume))
	content, ok, err := v.payloadOf(volume)
	if errors.Is(err, errKeepFiles) {
		return nil
	}
	if err != nil {
		return err
	}
	if !ok {
		return errors.New("this kind of volume is not supported")
	}
	return v.mountPayload(volume, content)
}

// mountPayload writes a volume made of API objects. All kinds except ConfigMaps may hold secrets and are kept in a tmpfs.
func (v volumes) mountPayload(volume *corev1.Volume, content payload) error {
	dir := v.path(volume)
	if volume.ConfigMap == nil {
		if err := mountAt(dir, "tmpfs", unix.TMPFS_MAGIC, "mode=0755"); err != nil {
			return err
		}
	} else if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("cannot create the volume's directory: %w", err)
	}
	if err := v.applyFSGroupToFile(dir, 0o440); err != nil {
		return err
	}
	_, err := writePayload(dir, content, func(dir string) error { return v.applyFSGroup(dir, 0o440) })
	return err
}

// fsGroup returns the pod's fsGroup, nil for none.
func (v volumes) fsGroup() *int64 {
	if sc := v.pod.Spec.SecurityContext; sc != nil {
		return sc.FSGroup
	}
	return nil
}

// applyFSGroup recursively sets the group of dir to the pod's fsGroup and grants it the permissions add. New files inherit the group.
func (v volumes) applyFSGroup(dir string, add fs.FileMode) error {
	if v.fsGroup() == nil {
		return nil
	}
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err == nil {
			err = v.applyFSGroupToFile(path, add)
		}
		return err
	})
}

// applyFSGroupToFile is applyFSGroup for one file or directory.
func (v volumes) applyFSGroupToFile(path string, add fs.FileMode) error {
	group := v.fsGroup()
	if group == nil {
		return nil
	}
	info, err := os.Lstat(path)
	if err == nil {
		err = os.Lchown(path, -1, int(*group))
	}
	if err == nil && info.Mode()&fs.ModeSymlink == 0 {
		mode := info.Mode() | add
		if info.IsDir() {
			mode |= fs.ModeSetgid | 0o110
		}
		err = os.Chmod(path, mode)
	}
	if err != nil {
		return fmt.Errorf("cannot change the group of %s to fsGroup %d: %w", path, *group, err)
	}
	return nil
}

func (v volumes) byName(name string) *corev1.Volume {
	for i := range v.pod.Spec.Volumes {
		if v.pod.Spec.Volumes[i].Name == name {
			return &v.pod.Spec.Volumes[i]
		}
	}
	return nil
}

// mountUnused creates the volumes that mountAll has left out, if a debug container mounts them.
func (x *executor) mountUnused(v volumes, c *corev1.Container) error {
	x.payloadMu.Lock()
	defer x.payloadMu.Unlock()
	for _, vm := range c.VolumeMounts {
		if volume := v.byName(vm.Name); volume != nil && v.isSkipped(volume) {
			if err := v.mountOne(volume); err != nil {
				return configError("cannot create volume %q: %w", vm.Name, err)
			}
		}
	}
	return nil
}
