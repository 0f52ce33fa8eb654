package pod

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// noswap reports whether the kernel can keep a tmpfs out of swap (Linux 6.3 and later), where a secret could outlive its pod.
var noswap = sync.OnceValue(func() bool {
	fs, err := unix.Fsopen("tmpfs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Close(fs) }()
	return unix.FsconfigSetFlag(fs, "noswap") == nil
})

// mountAt mounts an in-memory file system of the given kind at dir, unless one is mounted there.
func mountAt(dir, kind string, magic int64, options string) error {
	mounted, err := isMounted(dir, magic)
	if err != nil || mounted {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("cannot create mount point: %w", err)
	}
	if kind == "tmpfs" && noswap() {
		options += ",noswap"
	}
	if err := unix.Mount(kind, dir, kind, unix.MS_NOSUID|unix.MS_NODEV, options); err != nil {
		return fmt.Errorf("cannot mount %s (%s) at %s: %w", kind, options, dir, err)
	}
	return nil
}

// isMounted reports whether a file system of the type magic is mounted at dir. It returns false if dir does not exist.
func isMounted(dir string, magic int64) (bool, error) {
	var fs unix.Statfs_t
	var here, above unix.Stat_t
	err := unix.Statfs(dir, &fs)
	if err == nil {
		err = unix.Stat(dir, &here)
	}
	if err == nil {
		err = unix.Stat(filepath.Dir(dir), &above)
	}
	if errors.Is(err, unix.ENOENT) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("cannot stat the file system of %s: %w", dir, err)
	}
	return fs.Type == magic && here.Dev != above.Dev, nil
}

// bindMount mounts the file or directory of the open descriptor at target, even if its path is changed meanwhile. As with the
// kubelet, mounts below it are not included. Mounts that the host adds there later appear at target; mounts and unmounts at target
// reach the host only if shared is set.
func bindMount(fd int, target string, shared bool) error {
	if err := unix.Mount(fmt.Sprintf("/proc/self/fd/%d", fd), target, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("cannot bind-mount to %s: %w", target, err)
	}
	if shared {
		return nil
	}
	if err := unix.Mount("", target, "", unix.MS_SLAVE, ""); err != nil {
		return errors.Join(fmt.Errorf("cannot disable mount propagation from %s to the host: %w", target, err), unmount(target))
	}
	return nil
}

// kernelMountsRecursively reports whether one call can make a mount and all mounts below it read-only (Linux 5.12 and later).
func kernelMountsRecursively() bool {
	return !errors.Is(unix.MountSetattr(-1, "", unix.AT_EMPTY_PATH, &unix.MountAttr{}), unix.ENOSYS)
}

// mountsUnder lists the mount points at and below dir, the deepest and latest first.
func mountsUnder(dir string) ([]string, error) {
	resolved, err := filepath.EvalSymlinks(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot resolve %s: %w", dir, err)
	}
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(resolved))
	if err != nil {
		return nil, fmt.Errorf("cannot list mounts: %w", err)
	}
	var found []string
	for _, m := range mounts {
		found = append(found, m.Mountpoint)
	}
	slices.Reverse(found)
	slices.SortStableFunc(found, func(a, b string) int { return strings.Count(b, "/") - strings.Count(a, "/") })
	return found, nil
}

// RemoveTree unmounts everything in dir and removes dir. It never deletes through a mount: if a mount is left, it removes nothing.
func RemoveTree(dir string) error {
	mounts, err := mountsUnder(dir)
	if err != nil {
		return err
	}
	// Unmounting a shared mount would propagate to the host's own mounts below it. Make the mounts private first, parents first.
	for _, point := range slices.Backward(mounts) {
		if err := unix.Mount("", point, "", unix.MS_PRIVATE|unix.MS_REC, ""); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("cannot disable mount propagation from %s to the host: %w", point, err)
		}
	}
	for _, point := range mounts {
		if err := unmount(point); err != nil {
			return err
		}
	}
	mounts, err = mountsUnder(dir)
	if err != nil {
		return err
	}
	if len(mounts) > 0 {
		return fmt.Errorf("cannot remove %s: %s is still mounted", dir, mounts[0])
	}
	if err := os.RemoveAll(dir); err != nil {
		return fmt.Errorf("cannot remove %s: %w", dir, err)
	}
	return nil
}

// unmount unmounts point, and detaches it if it is busy: processes keep their open files, and the tree can be removed.
func unmount(point string) error {
	err := unix.Unmount(point, unix.UMOUNT_NOFOLLOW)
	if errors.Is(err, unix.EBUSY) {
		err = unix.Unmount(point, unix.UMOUNT_NOFOLLOW|unix.MNT_DETACH)
	}
	if err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("cannot unmount %s: %w", point, err)
	}
	return nil
}
