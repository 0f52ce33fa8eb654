package pod

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/runtime"
)

// makeNestedMountPoints creates the mount points inside volumes of API objects. The runtime cannot, because these volumes are read-only.
func (x *executor) makeNestedMountPoints(v volumes, mounts []runtime.Mount) error {
	for _, m := range mounts {
		outer := innermostMount(mounts, filepath.Dir(filepath.Clean(m.Destination)))
		if !v.isPayloadDir(outer.Source) {
			continue
		}
		name := filepath.Clean(strings.TrimPrefix(containerDir(m.Destination), containerDir(outer.Destination)))
		source, missing := os.Stat(m.Source) // the runtime creates a missing source as a directory
		x.payloadMu.Lock()
		err := addMountPoint(outer.Source, name, missing != nil || source.IsDir())
		x.payloadMu.Unlock()
		if err != nil {
			return fmt.Errorf("cannot create the mount point %s inside the volume at %s: %w", m.Destination, outer.Destination, err)
		}
	}
	return nil
}

// isPayloadDir reports whether a path on the host is that of a whole volume of API objects.
func (v volumes) isPayloadDir(path string) bool {
	volume := v.byName(filepath.Base(path))
	return (volume != nil && isPayload(volume) && v.path(volume) == path) || path == v.path(&corev1.Volume{Name: tokenVolume})
}

// addMountPoint creates a file or directory in a volume that writePayload maintains.
func addMountPoint(dir, name string, isDir bool) error {
	if strings.HasPrefix(name, "..") {
		return errors.New(`names that begin with ".." are reserved`)
	}
	path, parts := dir, strings.Split(name, "/")
	for i, part := range parts {
		path = filepath.Join(path, part)
		if err := replaceLink(path, isDir || i < len(parts)-1); err != nil {
			return err
		}
	}
	return linkNames(dir, "")
}

// replaceLink ensures that a path is a real directory or file.
func replaceLink(path string, isDir bool) error {
	info, err := os.Lstat(path)
	if err == nil && info.Mode()&fs.ModeSymlink == 0 && info.IsDir() == isDir {
		return nil
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if isDir {
		return cmp.Or(os.Mkdir(path, 0), os.Chmod(path, 0o755))
	}
	return os.WriteFile(path, nil, 0o600)
}

// inContent returns the path of a file or directory in the volume's current content. The visible one may be a mount point, or have links.
func inContent(dir, name string) string {
	if _, err := os.Stat(filepath.Join(dir, dataLink, name)); err != nil || filepath.Clean(name) == "." {
		return name
	}
	return filepath.Join(dataLink, name)
}
