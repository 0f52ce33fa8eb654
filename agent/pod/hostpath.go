package pod

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/protocol/wellknown"
	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/sys/file"
)

func hostPathType(s *corev1.HostPathVolumeSource) corev1.HostPathType {
	return ptr.Deref(s.Type, corev1.HostPathUnset)
}

// hostPathAny is the type of a path that must exist, and can be of any kind. Kubernetes has no such type, so it is in no manifest.
const hostPathAny corev1.HostPathType = "Any"

// hostPathOf returns the source of a hostPath volume, with the type that the pod's annotations give it. It returns nil for other volumes.
func (v volumes) hostPathOf(volume *corev1.Volume) *corev1.HostPathVolumeSource {
	s := volume.HostPath
	if s == nil || !slices.Contains(dockerlike.VolumesThatMustExist(v.pod.Annotations), volume.Name) {
		return s
	}
	return &corev1.HostPathVolumeSource{Path: s.Path, Type: new(cmp.Or(hostPathType(s), hostPathAny))}
}

// prepareHostPath checks or creates the path of a hostPath volume, depending on its type.
func prepareHostPath(s *corev1.HostPathVolumeSource) error {
	missing, err := checkHostPath(s)
	if missing {
		return createHostPath(s.Path, hostPathType(s))
	}
	return err
}

// checkHostPath checks a hostPath volume without changing it, and reports whether the path has to be created. As in the kubelet, a path
// without a type is not checked: an init container may create it, or else the runtime does when a container mounts it.
func checkHostPath(s *corev1.HostPathVolumeSource) (missing bool, err error) {
	if !filepath.IsAbs(s.Path) {
		return false, fmt.Errorf("hostPath %s is not an absolute Linux path; if the pod is meant for Windows, add the nodeSelector kubernetes.io/os: windows", s.Path)
	}
	kind := hostPathType(s)
	if kind == corev1.HostPathUnset {
		return false, nil
	}
	info, err := os.Stat(s.Path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && (kind == corev1.HostPathDirectoryOrCreate || kind == corev1.HostPathFileOrCreate):
		return true, nil
	case errors.Is(err, fs.ErrNotExist):
		return false, fmt.Errorf("hostPath type check failed: %s does not exist", s.Path)
	case err != nil:
		return false, fmt.Errorf("hostPath %s: %w", s.Path, err)
	}
	if wrong := mismatchedHostPathType(info.Mode(), kind); wrong != "" {
		return false, fmt.Errorf("hostPath type check failed: %s is not a %s", s.Path, wrong)
	}
	return false, nil
}

// checkHostPathAhead checks a host path of a warm pod, so that the old pod keeps running if the new pod cannot start. It skips paths at or
// below one of writable, which the old pod may still change.
func checkHostPathAhead(s *corev1.HostPathVolumeSource, writable []string) error {
	if isAtOrBelow(s.Path, writable) {
		return nil
	}
	missing, err := checkHostPath(s)
	if missing {
		return checkCreatable(s.Path)
	}
	return err
}

func isAtOrBelow(path string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool {
		inside, err := filepath.Rel(dir, path)
		return err == nil && filepath.IsLocal(inside)
	})
}

// nearestExisting returns an absolute path if it exists, and otherwise the first of its parents that exists.
func nearestExisting(path string) string {
	for path != filepath.Dir(path) {
		if _, err := os.Stat(path); err == nil {
			break
		}
		path = filepath.Dir(path)
	}
	return path
}

// checkCreatable returns an error if a missing host path cannot be created. It changes nothing.
func checkCreatable(path string) error {
	parent := nearestExisting(path)
	var system unix.Statfs_t
	err := unix.Statfs(parent+"/", &system) // with the slash, it fails for a file
	switch {
	case err != nil:
	case system.Type == unix.PROC_SUPER_MAGIC, system.Type == unix.SYSFS_MAGIC:
		err = errors.New("only the kernel creates files there")
	default:
		err = unix.Access(parent, unix.W_OK)
	}
	if err != nil {
		return fmt.Errorf("hostPath %s does not exist, and cannot be created in %s: %w", path, parent, err)
	}
	return nil
}

// WritableHostPaths returns the paths of the hostPath volumes that a pod's containers can write to.
func WritableHostPaths(pod *corev1.Pod) (paths []string) {
	for _, c := range podspec.Containers(&pod.Spec) {
		for _, vm := range c.VolumeMounts {
			if volume := (volumes{resolver{pod: pod}}).byName(vm.Name); volume != nil && volume.HostPath != nil && !vm.ReadOnly {
				paths = append(paths, volume.HostPath.Path)
			}
		}
	}
	return paths
}

// createUntypedHostPath creates a missing host path without a type as a directory, as container runtimes do. s may be nil.
func createUntypedHostPath(s *corev1.HostPathVolumeSource) error {
	if s == nil || hostPathType(s) != corev1.HostPathUnset {
		return nil
	}
	return createHostPath(s.Path, corev1.HostPathDirectoryOrCreate)
}

// createHostPath creates an empty file for the type FileOrCreate, and a directory for any other type.
func createHostPath(path string, kind corev1.HostPathType) error {
	if parent := filepath.Dir(filepath.Clean(path)); filepath.Base(parent) == wellknown.NamedVolumes {
		if err := file.MkdirPrivate(parent); err != nil { // a volume itself has the mode that its image gives it
			return fmt.Errorf("cannot create the directory of the named volumes: %w", err)
		}
	}

	if kind != corev1.HostPathFileOrCreate {
		if err := os.MkdirAll(path, 0o755); err != nil {
			return fmt.Errorf("cannot create hostPath directory: %w", err)
		}
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("cannot create the directory of a hostPath file: %w", err)
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return fmt.Errorf("cannot create hostPath file: %w", err)
	}
	return f.Close()
}

// mismatchedHostPathType returns the expected kind of file if mode does not match the type, and otherwise "".
func mismatchedHostPathType(mode fs.FileMode, kind corev1.HostPathType) string {
	switch kind {
	case corev1.HostPathDirectory, corev1.HostPathDirectoryOrCreate:
		if !mode.IsDir() {
			return "directory"
		}
	case corev1.HostPathFile, corev1.HostPathFileOrCreate:
		if !mode.IsRegular() {
			return "file"
		}
	case corev1.HostPathSocket:
		if mode&fs.ModeSocket == 0 {
			return "socket file"
		}
	case corev1.HostPathCharDev:
		if mode&fs.ModeCharDevice == 0 {
			return "character device"
		}
	case corev1.HostPathBlockDev:
		if mode&fs.ModeDevice == 0 || mode&fs.ModeCharDevice != 0 {
			return "block device"
		}
	}
	return ""
}
