package runtime

import (
	"io/fs"
	"os"
	"path/filepath"
)

// socketAlias is where Falco looks for a containerd whose containers are not visible through the CRI. Only Bottlerocket has that socket.
const socketAlias = "/run/host-containerd/containerd.sock"

// resolveSocketAlias returns the source of a mount. Unless the host has a socket at socketAlias, that path stands for containerd's.
func (c Config) resolveSocketAlias(source string) string {
	if source != socketAlias && source != filepath.Dir(socketAlias) {
		return source
	}
	switch info, err := os.Stat(socketAlias); {
	case err == nil && info.Mode()&fs.ModeSocket != 0:
	case source == socketAlias:
		return c.Address
	case filepath.Base(c.Address) == filepath.Base(socketAlias):
		return filepath.Dir(c.Address)
	}
	return source
}
