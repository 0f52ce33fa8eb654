package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/pkg/oci"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/propagation"
	"github.com/picketd/picket/internal/sys/waitfor"
	"github.com/picketd/picket/runtime/internal/cgroup"
)

// specMounts adds the container's mounts, and those of the image's volumes, to the default mounts. They replace default mounts with the
// same destination. A parent comes before the mounts inside it.
func (b *specBuilder) specMounts(ctx context.Context, s *oci.Spec, c ContainerConfig, declared []Mount) error {
	shm := b.namespaces.Paths(c.Pod.UID).Shm
	if c.Pod.HostIPC {
		shm = "/dev/shm"
	} else if err := setSELinuxLabel(shm, s.Linux.MountLabel); err != nil {
		return err
	}
	cgroups, err := b.cgroupMount(ctx, c)
	if err != nil {
		return err
	}
	s.Mounts = slices.DeleteFunc(s.Mounts, func(m specs.Mount) bool { return m.Destination == "/dev/shm" })
	s.Mounts = append(s.Mounts, cgroups, // without a flag, /dev/shm keeps those of its source
		specs.Mount{Destination: "/dev/shm", Type: "bind", Source: shm, Options: []string{"rbind", "rprivate"}})
	mounts := slices.Concat(declared, c.Mounts)
	slices.SortStableFunc(mounts, func(a, b Mount) int { return pathDepth(a.Destination) - pathDepth(b.Destination) })
	taken := map[string]bool{}
	for _, m := range mounts {
		taken[filepath.Clean(m.Destination)] = true
	}
	s.Mounts = slices.DeleteFunc(s.Mounts, func(m specs.Mount) bool {
		return taken[m.Destination] || (taken["/dev"] && strings.HasPrefix(m.Destination, "/dev/"))
	})
	for _, m := range mounts {
		m.Source = b.cfg.resolveSocketAlias(m.Source)
		done := waitfor.Step(ctx, "the host path "+m.Source)
		translated, err := specMount(s, m)
		done()
		if err != nil {
			return err
		}
		s.Mounts = append(s.Mounts, translated)
	}
	return nil
}

// cgroupMount returns the mount that shows a container its cgroups.
func (b *specBuilder) cgroupMount(ctx context.Context, c ContainerConfig) (specs.Mount, error) {
	if b.cgroups.Unified && usesHostCgroups(c.Security) {
		handler, err := b.client.Handler(ctx, c.RuntimeHandler)
		if err != nil {
			return specs.Mount{}, asConfigError(err)
		}
		if handler.UsesRuncShim() { // a sandbox with a kernel of its own must not get the host's cgroups
			return cgroup.BindMount(c.Security.Privileged), nil
		}
	}
	return b.cgroups.Mount(c.Security.Privileged, c.Security.HostCgroupNamespace), nil
}

// usesHostCgroups reports whether a container has the host's cgroup namespace on cgroup v2.
func usesHostCgroups(s Security) bool { return s.Privileged || s.HostCgroupNamespace }

func pathDepth(path string) int { return strings.Count(filepath.Clean(path), "/") }

func specMount(s *oci.Spec, m Mount) (specs.Mount, error) {
	if m.Source == "tmpfs" {
		options := slices.Concat([]string{"nosuid", "nodev"}, m.access(), m.Options)
		return specs.Mount{Destination: m.Destination, Type: "tmpfs", Source: "tmpfs", Options: options}, nil
	}
	if _, err := os.Stat(m.Source); errors.Is(err, fs.ErrNotExist) { // as every kubelet's runtime does
		if err := os.MkdirAll(m.Source, 0o755); err != nil {
			return specs.Mount{}, fmt.Errorf("cannot create the directory to mount at %s: %w", m.Destination, err)
		}
	}
	if m.Relabel {
		if err := setSELinuxLabel(m.Source, m.fileLabel(s.Linux.MountLabel)); err != nil {
			return specs.Mount{}, err
		}
	}
	mode, err := applyPropagation(s, m)
	if err != nil {
		return specs.Mount{}, err
	}
	flags, err := bindFlags(m)
	if err != nil {
		return specs.Mount{}, err
	}
	bind := "rbind"
	if m.WithoutSubmounts {
		bind = "bind"
	}
	options := append([]string{bind, mode}, flags...)
	return specs.Mount{Destination: m.Destination, Type: "bind", Source: m.Source, Options: options}, nil
}

// fileLabel returns the SELinux label of the mount's files, for a container whose own files have the label own.
func (m Mount) fileLabel(own string) string {
	if kind, _, hasCategories := strings.Cut(own, ":s0:"); hasCategories && m.ofSeveralPods {
		return kind + ":s0"
	}
	return own
}

// applyPropagation returns the propagation option of a mount, and sets the propagation of the container's root to allow it.
func applyPropagation(s *oci.Spec, m Mount) (string, error) {
	switch m.Propagation {
	case "", "private":
		return "rprivate", nil
	case "rslave":
		s.Linux.RootfsPropagation = cmp.Or(s.Linux.RootfsPropagation, "rslave")
		return "rslave", checkPropagation(m)
	case "rshared":
		s.Linux.RootfsPropagation = "rshared"
		return "rshared", checkPropagation(m)
	}
	return "", fmt.Errorf("%w: unknown mount propagation %q", ErrConfig, m.Propagation)
}

// checkPropagation returns an error if the host's mount of the source does not propagate.
func checkPropagation(m Mount) error {
	err := propagation.Check(m.Source, m.Propagation)
	if errors.Is(err, propagation.ErrNone) {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return err
}

// statfsNoSymfollow is the kernel's ST_NOSYMFOLLOW.
const statfsNoSymfollow = 0x2000

// restrictions are the flags of statfs with which a host restricts a mount, and their mount options.
var restrictions = []struct {
	flag   int64
	option string
}{
	{unix.ST_RDONLY, "ro"},
	{unix.ST_NOSUID, "nosuid"},
	{unix.ST_NODEV, "nodev"},
	{unix.ST_NOEXEC, "noexec"},
	{statfsNoSymfollow, "nosymfollow"},
}

// access returns the options that make a mount writable or read-only.
func (m Mount) access() []string {
	switch {
	case m.ReadOnly && m.RecursiveReadOnly:
		return []string{"ro", "rro"} // an OCI runtime that does not know rro ignores it
	case m.ReadOnly:
		return []string{"ro"}
	}
	return []string{"rw"}
}

// bindFlags returns the options that restrict a bind mount.
//
// A path of the host keeps the restrictions of the host's mount. They must be listed: an OCI runtime that gets any flag, even rw, replaces
// all flags that the bind mount has inherited. The pod's own files do not get them, just as its root file system does not. Otherwise no
// script of a ConfigMap could run on a host that mounts /var with noexec.
func bindFlags(m Mount) ([]string, error) {
	options := append(m.access(), m.Options...)
	if m.Relabel {
		return options, nil
	}

	var host unix.Statfs_t
	if err := unix.Statfs(m.Source, &host); err != nil {
		return nil, fmt.Errorf("cannot read the mount flags of the source of %s: %w", m.Destination, err)
	}

	options = slices.DeleteFunc(options, func(option string) bool { return option == "rw" })
	for _, r := range restrictions {
		if host.Flags&r.flag != 0 && !slices.Contains(options, r.option) {
			options = append(options, r.option)
		}
	}
	return options, nil
}
