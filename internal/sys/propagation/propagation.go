// Package propagation checks that a path of the host can be mounted with a mount propagation.
package propagation

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
)

// ErrNone means that the host's mount of a path does not propagate as required.
var ErrNone = errors.New("does not propagate mounts")

// Check returns ErrNone unless the host's mount of an existing path allows a mode: "rslave" or "rshared". Other modes need nothing.
func Check(path, mode string) error {
	if mode != "rslave" && mode != "rshared" {
		return nil
	}
	resolved, err := filepath.EvalSymlinks(path)
	if err != nil {
		return fmt.Errorf("cannot resolve %s: %w", path, err)
	}
	info, err := mount.Lookup(resolved)
	if err != nil {
		return fmt.Errorf("cannot look up the mount of %s: %w", path, err)
	}
	for field := range strings.FieldsSeq(info.Optional) {
		kind, _, _ := strings.Cut(field, ":")
		if kind == "shared" || (kind == "master" && mode == "rslave") {
			return nil
		}
	}
	return fmt.Errorf("mount propagation %s: %s is on the host mount %s, which %w", mode, path, info.Mountpoint, ErrNone)
}
