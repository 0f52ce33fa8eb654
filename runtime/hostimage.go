package runtime

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/picketd/picket/runtime/internal/image"
)

// enterHost moves the process to the mount namespace of its parent, which is containerd's shim. No process then remains in the container's
// own mount namespace, so the kernel removes that namespace, and the container keeps no mount busy.
var enterHost = []string{"/bin/sh", "-c", `exec nsenter --target "$PPID" --mount -- "$@"`, "picket-host"}

// hostProgramDirs contain the host's sh and nsenter, and their libraries.
var hostProgramDirs = []string{"/bin", "/lib", "/lib64", "/sbin", "/usr"}

// onHost returns the configuration with which a container of image.HostImage runs its command in the host's file system.
func onHost(c ContainerConfig) (ContainerConfig, error) {
	switch {
	case !c.Security.Privileged || !c.Pod.HostPID:
		return c, fmt.Errorf("%w: image %s needs securityContext.privileged and hostPID", ErrConfig, image.HostImage)
	case len(c.Command)+len(c.Args) == 0:
		return c, fmt.Errorf("%w: image %s needs a command", ErrConfig, image.HostImage)
	}
	overlay, err := overlayHost(c.Mounts)
	if err != nil {
		return c, err
	}
	c.Command, c.Mounts = slices.Concat(enterHost, overlay, c.Command), nil
	for _, dir := range hostProgramDirs {
		if _, err := os.Stat(dir); err == nil {
			c.Mounts = append(c.Mounts, Mount{Source: dir, Destination: dir, ReadOnly: true})
		}
	}
	return c, nil
}

// bindMounts takes triples of options, source and destination up to "--", and then executes the remaining arguments.
const bindMounts = `while [ "$1" != -- ]; do mount --no-mtab -o "$1" "$2" "$3" || exit; shift 3; done; shift; exec "$@"`

// overlayHost returns the beginning of a command that sees the mounts on top of the host's files. No other process sees them, and they
// end with the command. It returns nil if there are no mounts.
func overlayHost(mounts []Mount) ([]string, error) {
	if len(mounts) == 0 {
		return nil, nil
	}
	command := []string{"unshare", "--mount", "--propagation=slave", "--", "/bin/sh", "-c", bindMounts, "picket-host"}
	mounts = slices.SortedStableFunc(slices.Values(mounts), func(a, b Mount) int { return pathDepth(a.Destination) - pathDepth(b.Destination) })
	for i, m := range mounts {
		isNested := slices.ContainsFunc(mounts[:i], func(outer Mount) bool { return strings.HasPrefix(m.Destination, filepath.Clean(outer.Destination)+"/") })
		if !isNested {
			if err := ensureMountPoint(m); err != nil {
				return nil, err
			}
		}
		m.RecursiveReadOnly = false // the submounts are not mounted
		flags, err := bindFlags(m)
		if err != nil {
			return nil, err
		}
		command = append(command, strings.Join(append([]string{"bind"}, flags...), ","), m.Source, m.Destination)
	}
	return append(command, "--"), nil
}

// ensureMountPoint creates a missing mount point only below /run. Anywhere else, an empty file would stay and could change how the host
// behaves.
func ensureMountPoint(m Mount) error {
	source, err := os.Stat(m.Source)
	if err != nil {
		return err
	}
	switch point, err := os.Stat(m.Destination); {
	case err == nil && point.IsDir() == source.IsDir():
		return nil
	case err == nil:
		return fmt.Errorf("%w: cannot mount at %s of the host: mount a file with subPath over a file, and a volume over a directory", ErrConfig, m.Destination)
	case !strings.HasPrefix(filepath.Clean(m.Destination), "/run/"):
		return fmt.Errorf("%w: cannot mount over a path of the host (%w): install the program's package, or mount below /run", ErrConfig, err)
	case source.IsDir():
		return os.MkdirAll(m.Destination, 0o755)
	}
	if err := os.MkdirAll(filepath.Dir(m.Destination), 0o755); err != nil {
		return err
	}
	return os.WriteFile(m.Destination, nil, 0o644)
}
