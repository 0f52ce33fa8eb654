package runtime

import (
	"fmt"
	"os"
	"slices"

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
	c.Command, c.Mounts = slices.Concat(enterHost, c.Command), nil
	for _, dir := range hostProgramDirs {
		if _, err := os.Stat(dir); err == nil {
			c.Mounts = append(c.Mounts, Mount{Source: dir, Destination: dir, ReadOnly: true})
		}
	}
	return c, nil
}
