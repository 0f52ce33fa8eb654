package pod

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	resourcehelper "k8s.io/component-helpers/resource"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/runtime"
)

// Storage is the space that a pod uses on the host's disk, in bytes.
type Storage struct {
	EmptyDirs  map[string]int64 // by volume; without those in memory, which cannot exceed their size
	Containers map[string]int64 // by container: writable layer and its logs
	Files      int64            // the files for /etc and the termination messages, which containers can write to
}

// LimitsStorage reports whether the pod has a storage limit that must be monitored.
func LimitsStorage(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return limitedEmptyDir(&v) }) || podStorageLimit(pod).Value() > 0
}

func limitedEmptyDir(v *corev1.Volume) bool {
	return onDisk(v) && v.EmptyDir.SizeLimit != nil && v.EmptyDir.SizeLimit.Sign() > 0
}

func onDisk(v *corev1.Volume) bool {
	return v.EmptyDir != nil && v.EmptyDir.Medium == corev1.StorageMediumDefault
}

// podStorageLimit returns the sum of the containers' limits, by Kubernetes' rules for init containers; 0 if none has a limit.
func podStorageLimit(pod *corev1.Pod) *resource.Quantity {
	limits := resourcehelper.AggregateContainerLimits(pod, resourcehelper.PodResourcesOptions{})
	return limits.StorageEphemeral()
}

// Exceeds returns the kubelet's message about a limit that the pod exceeds, "" if it exceeds none. As with the kubelet, the sum of
// the containers' limits applies to the whole pod.
func (s Storage) Exceeds(pod *corev1.Pod) string {
	total := s.Files
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		used := s.EmptyDirs[v.Name]
		total += used
		if limitedEmptyDir(v) && used > v.EmptyDir.SizeLimit.Value() {
			return fmt.Sprintf("Usage of EmptyDir volume %q exceeds the limit %q. ", v.Name, v.EmptyDir.SizeLimit.String())
		}
	}
	for _, used := range s.Containers {
		total += used
	}
	if limit := podStorageLimit(pod); limit.Value() > 0 && total > limit.Value() {
		return fmt.Sprintf("Pod ephemeral local storage usage exceeds the total limit of containers %s. ", limit)
	}
	for _, c := range pod.Spec.Containers {
		if limit := c.Resources.Limits.StorageEphemeral(); limit.Sign() > 0 && s.Containers[c.Name] > limit.Value() {
			return fmt.Sprintf("Container %s exceeded its local ephemeral storage limit %q. ", c.Name, limit)
		}
	}
	return ""
}

// Storage measures the disk space that a pod uses. layer is runtime's LayerUsage.
func (c *Config) Storage(ctx context.Context, pod *corev1.Pod, layer func(ctx context.Context, id string) (int64, error)) (Storage, error) {
	s := Storage{EmptyDirs: map[string]int64{}, Containers: map[string]int64{}}
	for _, name := range []string{"etc-hosts", "resolv.conf", "hostname", "containers"} {
		used, err := diskUsage(ctx, filepath.Join(c.Dir, string(pod.UID), name))
		if err != nil {
			return s, err
		}
		s.Files += used
	}
	for i := range pod.Spec.Volumes {
		if v := &pod.Spec.Volumes[i]; onDisk(v) {
			used, err := diskUsage(ctx, filepath.Join(c.Dir, string(pod.UID), "volumes", v.Name))
			if err != nil {
				return s, err
			}
			s.EmptyDirs[v.Name] = used
		}
	}
	for _, status := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		used, err := c.logUsage(ctx, pod, status.Name)
		if err == nil && status.ContainerID != "" {
			var own int64
			own, err = layer(ctx, ContainerID(status.ContainerID))
			used += own
		}
		if err != nil && !errors.Is(err, runtime.ErrNotFound) {
			return s, err
		}
		s.Containers[status.Name] = used
	}
	return s, nil
}

// KeptStorage measures the directories of a pod that outlast it, and returns their sizes by path: the volumes of its images, and the named
// volumes in namedVolumes that it writes to.
func (c *Config) KeptStorage(ctx context.Context, pod *corev1.Pod, namedVolumes string) (map[string]int64, error) {
	dirs := slices.DeleteFunc(WritableHostPaths(pod), func(dir string) bool { return namedVolumes == "" || !isInside(dir, namedVolumes) })
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && owner.Kind == manifest.KindDaemonSet {
		dirs = append(dirs, filepath.Join(c.ImageVolumesDir, pod.Namespace, owner.Name))
	}

	sizes := map[string]int64{}
	for _, dir := range dirs {
		used, err := diskUsage(ctx, dir)
		if err != nil {
			return nil, err
		}
		sizes[dir] = used
	}
	return sizes, nil
}

// logUsage measures a container's logs. Expiring logs do not count, so that keeping them evicts no pod.
func (c *Config) logUsage(ctx context.Context, pod *corev1.Pod, container string) (int64, error) {
	dir := podLogDir(c.PodLogs, pod)
	return diskUsage(ctx, filepath.Join(dir, container), c.ExpiringLogs.filesOf(filepath.Base(dir), container)...)
}

// diskUsage returns the size that du reports: blocks on the disk, files with several hard links once, nothing that is mounted inside.
// Files that disappear meanwhile, a directory that does not exist and the files in except count as 0.
func diskUsage(ctx context.Context, dir string, except ...string) (bytes int64, err error) {
	var root syscall.Stat_t
	if err := syscall.Lstat(dir, &root); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return 0, nil
		}
		return 0, fmt.Errorf("cannot measure %s: %w", dir, err)
	}
	seen := map[uint64]bool{}
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = d.Info()
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, fs.ErrNotExist), slices.Contains(except, path):
			return nil
		case err != nil:
			return fmt.Errorf("cannot measure %s: %w", path, err)
		}
		stat := info.Sys().(*syscall.Stat_t)
		switch {
		case stat.Dev != root.Dev && d.IsDir():
			return fs.SkipDir
		case stat.Dev != root.Dev || seen[stat.Ino]:
			return nil
		case stat.Nlink > 1 && !d.IsDir():
			seen[stat.Ino] = true
		}
		bytes += stat.Blocks * 512
		return nil
	})
	return bytes, err
}
