package pod

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/runtime"
)

// emptyDirMode is the default mode of an emptyDir: every container may write, whatever its user.
const emptyDirMode = 0o777

func (v volumes) mountEmptyDir(volume *corev1.Volume) error {
	e := cmp.Or(volume.EmptyDir, &corev1.EmptyDirVolumeSource{})
	dir := v.path(volume)
	switch {
	case e.Medium == corev1.StorageMediumDefault:
		return v.makeEmptyDir(dir, v.modeOf(e))
	case e.Medium == corev1.StorageMediumMemory:
		options := ""
		if size := v.memorySize(e); size > 0 {
			options = ",size=" + strconv.FormatInt(size, 10)
		}
		return v.mountEmpty(dir, "tmpfs", unix.TMPFS_MAGIC, options, v.modeOf(e))
	case strings.HasPrefix(string(e.Medium), string(corev1.StorageMediumHugePages)):
		size, err := v.hugePageSize(e.Medium)
		if err != nil {
			return err
		}
		return v.mountEmpty(dir, "hugetlbfs", unix.HUGETLBFS_MAGIC, ",pagesize="+strconv.FormatInt(size, 10), v.modeOf(e))
	}
	return fmt.Errorf("emptyDir medium %q is not supported", e.Medium)
}

// ownTmpfs returns the mount of a tmpfs that ends with its container, in place of an emptyDir in memory.
func (v volumes) ownTmpfs(e *corev1.EmptyDirVolumeSource, vm corev1.VolumeMount) runtime.Mount {
	options := append([]string{"mode=" + strconv.FormatUint(uint64(v.modeOf(e)), 8)}, vm.BindMountOptions...)
	hasKernelsSize := e.SizeLimit == nil && dockerlike.HasDefaults(v.pod.Annotations)
	if size := v.memorySize(e); size > 0 && !hasKernelsSize {
		options = append(options, "size="+strconv.FormatInt(size, 10))
	}
	if group := v.fsGroup(); group != nil {
		options = append(options, "gid="+strconv.FormatInt(*group, 10))
	}
	return runtime.Mount{Source: "tmpfs", Destination: filepath.Join("/", vm.MountPath), ReadOnly: vm.ReadOnly, Options: options}
}

// memorySize returns the size of an emptyDir in memory in bytes: its limit, or less if the pod's memory limit or the host's memory is
// smaller. 0 leaves the kernel's default.
func (v volumes) memorySize(e *corev1.EmptyDirVolumeSource) int64 {
	size := v.host.Allocatable.Memory().Value()
	limits := []int64{podResources(v.pod).MemoryLimit}
	if e.SizeLimit != nil {
		limits = append(limits, e.SizeLimit.Value())
	}
	for _, limit := range limits {
		if limit > 0 && (limit < size || size == 0) {
			size = limit
		}
	}
	return size
}

// modeOf returns the mode of an emptyDir's root, in the kernel's bits: the requested mode and, as with the kubelet, the permissions
// that the pod's fsGroup needs.
func (v volumes) modeOf(e *corev1.EmptyDirVolumeSource) uint32 {
	mode := uint32(ptr.Deref(e.Mode, emptyDirMode))
	if e.Mode == nil && e.Medium == corev1.StorageMediumMemory {
		mode |= unix.S_ISVTX // the kubelet keeps the kernel's default for a tmpfs
	}
	if v.fsGroup() != nil {
		mode |= unix.S_ISGID | 0o770
	}
	return mode
}

// makeEmptyDir creates the directory atomically. Once it exists, its mode and content belong to the containers.
func (v volumes) makeEmptyDir(dir string, mode uint32) error {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	unfinished := dir + ".new" // no volume has a name with a dot
	if err := os.MkdirAll(unfinished, 0o755); err != nil {
		return fmt.Errorf("cannot create emptyDir: %w", err)
	}
	if err := v.setEmptyDirAccess(unfinished, mode); err != nil {
		return err
	}
	if err := os.Rename(unfinished, dir); err != nil {
		return fmt.Errorf("cannot create emptyDir: %w", err)
	}
	return nil
}

// mountEmpty mounts a file system as an emptyDir. Its root has mode 0 until setEmptyDirAccess has run.
func (v volumes) mountEmpty(dir, kind string, magic int64, options string, mode uint32) error {
	if err := mountAt(dir, kind, magic, "mode=0"+options); err != nil {
		return err
	}
	info, err := os.Stat(dir)
	if err != nil {
		return fmt.Errorf("cannot stat emptyDir: %w", err)
	}
	if info.Mode()&(fs.ModePerm|fs.ModeSticky|fs.ModeSetgid) != 0 {
		return nil
	}
	return v.setEmptyDirAccess(dir, mode)
}

// setEmptyDirAccess gives the containers access to an empty directory.
func (v volumes) setEmptyDirAccess(dir string, mode uint32) error {
	if group := v.fsGroup(); group != nil {
		if err := os.Chown(dir, -1, int(*group)); err != nil {
			return fmt.Errorf("cannot change the group of emptyDir to fsGroup %d: %w", *group, err)
		}
	}
	if err := unix.Chmod(dir, mode); err != nil { // MkdirAll's mode was narrowed by the umask
		return fmt.Errorf("cannot set the permissions of emptyDir: %w", err)
	}
	return nil
}

// hugePageSize returns the size of an emptyDir's pages in bytes. For HugePages-<size> a container must request pages of that size;
// for HugePages it is the only size that containers request.
func (v volumes) hugePageSize(medium corev1.StorageMedium) (int64, error) {
	want := int64(0)
	if size, ok := strings.CutPrefix(string(medium), string(corev1.StorageMediumHugePagesPrefix)); ok {
		q, err := resource.ParseQuantity(size)
		if err != nil {
			return 0, fmt.Errorf("emptyDir medium %s: %w", medium, err)
		}
		want = q.Value()
	}
	found := int64(0)
	for _, size := range v.requestedHugePages() {
		switch {
		case want != 0 && size != want:
		case want == 0 && found != 0 && size != found:
			return 0, fmt.Errorf("emptyDir medium %s cannot be used when containers request several sizes of huge pages", medium)
		default:
			found = size
		}
	}
	if found == 0 {
		return 0, fmt.Errorf("emptyDir medium %s: no container requests matching huge pages", medium)
	}
	if pages := fmt.Sprintf("/sys/kernel/mm/hugepages/hugepages-%dkB", found>>10); !isDirectory(pages) {
		return 0, fmt.Errorf("emptyDir medium %s: this host's kernel does not support huge pages of size %s", medium, resource.NewQuantity(found, resource.BinarySI))
	}
	return found, nil
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// requestedHugePages returns the requested page sizes in bytes. It reads the limits, which always equal the requests of huge pages.
func (v volumes) requestedHugePages() (sizes []int64) {
	for name := range resourcehelper.PodLimits(v.pod, resourcehelper.PodResourcesOptions{ExcludeOverhead: true}) {
		size, ok := strings.CutPrefix(string(name), corev1.ResourceHugePagesPrefix)
		if q, err := resource.ParseQuantity(size); ok && err == nil {
			sizes = append(sizes, q.Value())
		}
	}
	return sizes
}
