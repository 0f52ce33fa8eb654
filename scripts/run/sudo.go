package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/picketd/picket/scripts/lab"
)

// callerUID returns the user who has called sudo, or else 0 for root.
func callerUID() int {
	uid, _ := strconv.Atoi(os.Getenv("SUDO_UID"))
	return uid
}

// sudoPrefix returns what the caller must type before a command that needs root.
func sudoPrefix() string {
	if callerUID() == 0 {
		return ""
	}
	return "sudo "
}

// share gives files to the caller, who can then use the fleet without sudo.
func share(paths ...string) error {
	for _, path := range paths {
		if err := os.Lchown(path, callerUID(), -1); err != nil {
			return fmt.Errorf("cannot give user %d access to the fleet: %w", callerUID(), err)
		}
	}
	return nil
}

// shareHost shares the files of a host that the hints mention.
func shareHost(h *lab.Host) error {
	return share(h.Dir, filepath.Dir(h.Socket), h.Socket, h.Kubeconfig, h.LogFile(), h.ConfigFile(), h.ManifestsDir(), h.ImagesDir())
}
