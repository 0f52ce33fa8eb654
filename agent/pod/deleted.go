package pod

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
)

// If a pod's directory is deleted while the pod runs, its containers keep the deleted directories of their volumes. These are empty,
// accept no new files and receive no updates, and nothing but a new mount repairs that.

// Directories maps the paths of a pod's directory and of its on-disk volumes to inode numbers. Missing directories are omitted.
type Directories map[string]uint64

// Directories returns the pod's directories as they are now. It is cheap, and its result changes when one of them is deleted.
func (c *Config) Directories(pod *corev1.Pod) Directories {
	v := volumes{resolver{pod: pod, dir: filepath.Join(c.Dir, string(pod.UID))}}
	paths := []string{v.dir}
	for i := range pod.Spec.Volumes {
		if volume := &pod.Spec.Volumes[i]; onDisk(volume) || volume.ConfigMap != nil {
			paths = append(paths, v.path(volume))
		}
	}
	found := Directories{}
	for _, path := range paths {
		if st := (unix.Stat_t{}); unix.Lstat(path, &st) == nil {
			found[path] = st.Ino
		}
	}
	return found
}

// HasDeletedVolume reports whether a container's process has a volume, including one that its image declares, whose directory was deleted.
func HasDeletedVolume(pod *corev1.Pod, container string, pid uint32) (bool, error) {
	mounts, err := mountsOf(pid)
	if err != nil {
		return false, fmt.Errorf("cannot list the mounts of container %s: %w", container, err)
	}
	return hasDeletedVolume(pod, container, mounts), nil
}

func mountsOf(pid uint32) ([]*mountinfo.Info, error) {
	file, err := os.Open(fmt.Sprintf("/proc/%d/mountinfo", pid))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return mountinfo.GetMountsFromReader(file, nil)
}

func hasDeletedVolume(pod *corev1.Pod, container string, mounts []*mountinfo.Info) bool {
	for _, m := range mounts {
		source, deleted := strings.CutSuffix(m.Root, "//deleted")
		above, below, own := strings.Cut(source, "/"+string(pod.UID)+"/")
		if !deleted || !own {
			continue
		}
		// The source of a subPath is also deleted by an update of its ConfigMap, or by a container. That does not count by itself.
		switch path := strings.Split(below, "/"); {
		case len(path) == 2 && (path[0] == "volumes" || filepath.Base(above) == "volumes"):
			return true
		case (len(path) == 1 || path[0] == "containers") && losesContent(pod, container): // /etc/hosts or a similar file
			return true
		}
	}
	return false
}

// losesContent reports whether a container has a mount that loses its content with the pod's directory, although the volume's own
// directory may not be mounted or not be deleted: an emptyDir, which may be in memory, or a subPath.
func losesContent(pod *corev1.Pod, container string) bool {
	c := containerNamed(pod, container)
	return c != nil && slices.ContainsFunc(c.VolumeMounts, func(vm corev1.VolumeMount) bool {
		volume := volumes{resolver{pod: pod}}.byName(vm.Name)
		return volume != nil && (volume.EmptyDir != nil || (isPayload(volume) && hasSubPath(vm)))
	})
}
