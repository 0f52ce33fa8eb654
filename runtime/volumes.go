package runtime

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/pkg/oci"
	continuity "github.com/containerd/continuity/fs"
	"github.com/containerd/typeurl/v2"

	"github.com/picketd/picket/internal/protocol/wellknown"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/runtime/internal/image"
)

// An image declares with VOLUME the directories to which its program writes. As with containerd's CRI plugin, each container gets
// directories of its own there, which start with the image's files and are removed with the container. They are writable even if the
// container's root file system is read-only, and they are not on an overlay. With KeptVolumes, they stay, as with Docker Compose.

// volumesDir returns the directory that holds the image-declared volumes of a pod.
func (c Config) volumesDir(podUID string) string {
	return filepath.Join(c.DataDir, "volumes", podUID)
}

// declaredVolumes returns the mounts of the volumes that the image declares, except where the container has a mount of its own.
func (c Config) declaredVolumes(key string, ctr ContainerConfig, img *image.Unpacked) []Mount {
	var mounts []Mount
	for i, path := range slices.Sorted(maps.Keys(img.Config.Volumes)) {
		path = filepath.Join("/", path)
		if slices.ContainsFunc(ctr.Mounts, func(m Mount) bool { return filepath.Clean(m.Destination) == path }) {
			continue
		}
		source := filepath.Join(c.volumesDir(ctr.Pod.UID), key, strconv.Itoa(i))
		if ctr.KeptVolumes != nil {
			source = filepath.Join(ctr.KeptVolumes.Dir, url.PathEscape(path))
		}
		mounts = append(mounts, Mount{Source: source, Destination: path, Relabel: true, ofSeveralPods: ctr.KeptVolumes != nil})
	}
	return mounts
}

// prepareKeptVolumes gives the kept volumes that do not exist yet the data of the predecessor. That container may still run: its mount
// follows the directory.
func (r *Runtime) prepareKeptVolumes(ctx context.Context, c ContainerConfig, img *image.Unpacked) error {
	if c.KeptVolumes == nil {
		return nil
	}
	for _, v := range r.cfg.declaredVolumes("", c, img) {
		if file.Exists(v.Source) {
			continue
		}
		if err := os.MkdirAll(c.KeptVolumes.Dir, 0o700); err != nil {
			return fmt.Errorf("cannot create the directory of the image's volumes: %w", err)
		}
		earlier, err := r.findVolume(ctx, c.KeptVolumes.Predecessor, v.Destination)
		if err == nil && earlier != "" {
			err = os.Rename(earlier, v.Source)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("cannot keep the data in the image's volume %s: %w", v.Destination, err)
		}
	}
	return nil
}

// findVolume returns the directory of the declared volume at destination, of the newest container with the labels; "" if there is none.
func (r *Runtime) findVolume(ctx context.Context, labels map[string]string, destination string) (dir string, _ error) {
	if len(labels) == 0 {
		return "", nil
	}
	var conditions []string
	for key, value := range labels {
		conditions = append(conditions, fmt.Sprintf("labels.%q==%q", key, value))
	}
	records, err := r.client.ContainerService().List(ctx, strings.Join(conditions, ","))
	if err != nil {
		return "", r.client.MapError(err)
	}

	slices.SortFunc(records, func(a, b containers.Container) int { return a.CreatedAt.Compare(b.CreatedAt) })
	for _, record := range records {
		var spec oci.Spec
		if err := typeurl.UnmarshalTo(record.Spec, &spec); err != nil {
			return "", err
		}
		for _, m := range spec.Mounts {
			if m.Destination == destination && strings.HasPrefix(m.Source, r.cfg.volumesDir("")+"/") {
				dir = m.Source
			}
		}
	}
	return dir, nil
}

// namedVolumes returns the writable mounts of directories in wellknown.NamedVolumes.
func namedVolumes(mounts []Mount) []Mount {
	return slices.DeleteFunc(slices.Clone(mounts), func(m Mount) bool {
		return m.ReadOnly || filepath.Base(filepath.Dir(m.Source)) != wellknown.NamedVolumes
	})
}

// onlyEmpty returns the volumes whose directories are missing or empty. They get the image's files and owner, so that a daemon that is not
// root can write to them.
func onlyEmpty(volumes []Mount) []Mount {
	return slices.DeleteFunc(volumes, func(m Mount) bool {
		entries, err := os.ReadDir(m.Source)
		return len(entries) > 0 || (err != nil && !errors.Is(err, fs.ErrNotExist))
	})
}

// fillVolumes copies the image's files into the volumes. rootfs is the container's file system; symbolic links cannot lead out of it.
func fillVolumes(ctx context.Context, volumes []Mount, rootfs []mount.Mount) error {
	if len(volumes) == 0 {
		return nil
	}
	return mount.WithReadonlyTempMount(ctx, rootfs, func(root string) error {
		for _, v := range volumes {
			if err := fillVolume(v, root); err != nil {
				return fmt.Errorf("cannot create the image's volume %s: %w", v.Destination, err)
			}
		}
		return nil
	})
}

func fillVolume(v Mount, root string) error {
	if err := os.MkdirAll(v.Source, 0o755); err != nil {
		return err
	}
	from, err := continuity.RootPath(root, v.Destination)
	if err != nil {
		return err
	}
	if _, err := os.Stat(from); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return continuity.CopyDir(v.Source, from, continuity.WithXAttrExclude("security.selinux"))
}
