package pod

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	pathrs "github.com/cyphar/filepath-securejoin/pathrs-lite"
	"golang.org/x/sys/unix"
)

// mountSubPath bind-mounts volume/sub to a directory of the attempt and returns that. Links inside the volume are resolved as if the
// volume were the root of the file system, so that a container cannot reach the host's files. The descriptor that was checked is
// mounted, not a path that may have changed since. shared is for mountPropagation Bidirectional.
func (v volumes) mountSubPath(volume, sub, container string, attempt, index int, shared bool) (string, error) {
	if !filepath.IsLocal(sub) {
		return "", fmt.Errorf("subPath %q points outside the volume", sub)
	}
	root, err := os.OpenFile(volume, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return "", fmt.Errorf("cannot open volume for subPath: %w", err)
	}
	defer root.Close()
	sub = resolveOnHost(volume, sub)
	at, err := pathrs.OpenatInRoot(root, sub) // openat2, or step by step where the kernel has none: before Linux 5.6
	if errors.Is(err, unix.ENOENT) {
		if err := makeInVolume(volume, sub); err != nil {
			return "", err
		}
		at, err = pathrs.OpenatInRoot(root, sub)
	}
	if err != nil {
		return "", fmt.Errorf("cannot open subPath %q: %w", sub, err)
	}
	defer at.Close()
	target := filepath.Join(v.subPaths(container, attempt), strconv.Itoa(index))
	if err := makeMountPoint(int(at.Fd()), target); err != nil {
		return "", err
	}
	return target, bindMount(int(at.Fd()), target, shared)
}

// subPaths returns the directory for the subPath mounts of one attempt.
func (v volumes) subPaths(container string, attempt int) string {
	return filepath.Join(v.dir, "volume-subpaths", container, strconv.Itoa(attempt))
}

// resolveOnHost resolves symlinks in sub as the host does, if the result is inside the volume: /srv/app/current -> /srv/app/1.2. Even if a
// container changes the links concurrently, OpenatInRoot keeps the result inside the volume.
func resolveOnHost(volume, sub string) string {
	root, err := filepath.EvalSymlinks(volume)
	if err != nil {
		return sub
	}
	path, err := filepath.EvalSymlinks(filepath.Join(volume, sub))
	if err != nil {
		return sub
	}
	if inside, err := filepath.Rel(root, path); err == nil && filepath.IsLocal(inside) {
		return inside
	}
	return sub
}

// makeInVolume creates missing directories with the volume's own mode and owner. os.Root refuses links that lead out of the volume.
func makeInVolume(volume, sub string) error {
	root, err := os.OpenRoot(volume)
	if err != nil {
		return fmt.Errorf("cannot open volume for subPath: %w", err)
	}
	defer func() { _ = root.Close() }()
	info, err := root.Stat(".")
	if err != nil {
		return fmt.Errorf("cannot stat volume for subPath: %w", err)
	}
	owner, dir := info.Sys().(*syscall.Stat_t), ""
	for part := range strings.SplitSeq(filepath.Clean(sub), "/") {
		dir = filepath.Join(dir, part)
		if err = root.Mkdir(dir, info.Mode().Perm()); err == nil {
			err = cmp.Or(root.Chmod(dir, info.Mode()&(os.ModePerm|os.ModeSetgid|os.ModeSticky)), root.Chown(dir, int(owner.Uid), int(owner.Gid)))
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("cannot create subPath %q: %w", sub, err)
		}
	}
	return nil
}

// makeMountPoint creates a file or directory on which fd can be mounted.
func makeMountPoint(fd int, target string) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return fmt.Errorf("cannot stat subPath: %w", err)
	}
	if err := RemoveTree(target); err != nil { // left by a failed attempt
		return err
	}
	var err error
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		err = os.MkdirAll(target, 0o750)
	} else if err = os.MkdirAll(filepath.Dir(target), 0o750); err == nil {
		err = os.WriteFile(target, nil, 0o640)
	}
	if err != nil {
		return fmt.Errorf("cannot create mount point for subPath: %w", err)
	}
	return nil
}
