package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/picketd/picket/internal/testkit/sandbox"
	"github.com/picketd/picket/scripts/lab"
)

// fleetLink leads from the checkout to the files of its fleet.
const fleetLink = ".scratch/fleet"

// workspace is a checkout, and the directory of its fleet. That directory is outside the checkout, whose path may be too long for a socket,
// and whose owner could not delete root's files.
type workspace struct{ root, storage string }

// findWorkspace returns the workspace of the working directory.
func findWorkspace() (workspace, error) {
	root, err := os.Getwd()
	if err != nil {
		return workspace{}, err
	}
	root, err = filepath.EvalSymlinks(root)
	sum := sha256.Sum256([]byte(root))
	return workspace{root: root, storage: fmt.Sprintf("/var/lib/picket-lab-%x", sum[:4])}, err
}

func (p workspace) binDir() string        { return filepath.Join(p.root, "bin") }
func (p workspace) link() string          { return filepath.Join(p.root, fleetLink) }
func (p workspace) fleetDir() string      { return filepath.Join(p.storage, "fleet") }
func (p workspace) controlSocket() string { return filepath.Join(p.fleetDir(), "control.sock") }

// logFile returns the supervisor's log. It is outside fleetDir, which lab.New empties.
func (p workspace) logFile() string { return filepath.Join(p.storage, "fleet.log") }

// hasFleetInCheckout reports whether a directory is in the place of the link. Releases up to 1.3.0 keep their fleet there.
func (p workspace) hasFleetInCheckout() bool {
	info, err := os.Lstat(p.link())
	return err == nil && info.IsDir()
}

// isAbandoned reports whether the link was deleted, with the checkout or by make clean.
func (p workspace) isAbandoned() bool {
	_, err := os.Lstat(p.link())
	return errors.Is(err, os.ErrNotExist)
}

// create prepares an empty storage, and links the checkout to it.
func (p workspace) create() error {
	if err := p.remove(); err != nil {
		return fmt.Errorf("cannot remove an earlier fleet: %w: run make fleet-down", err)
	}
	if err := os.Mkdir(p.storage, 0o700); err != nil {
		return err
	}

	var m sandbox.Mounter
	if !canHoldOverlays(p.storage) {
		fmt.Printf("The file system of %s cannot hold the files of containers, so the fleet keeps its files in memory.\n", p.storage)
		m.Mount("picket-lab", p.storage, "tmpfs", 0, "mode=700")
	}
	m.Mkdir(filepath.Dir(p.link()))
	if m.Err != nil {
		return m.Err
	}
	return errors.Join(share(p.storage), os.Symlink(p.fleetDir(), p.link()))
}

// canHoldOverlays reports whether containerd can keep the changes of containers in dir. It cannot if dir is on an overlay, as in a container.
func canHoldOverlays(dir string) bool {
	trial := filepath.Join(dir, "trial")
	lower := filepath.Join(trial, "lower")
	var m sandbox.Mounter
	m.Overlay(lower, lower, trial)
	_ = errors.Join(sandbox.Unmount(trial), os.RemoveAll(trial)) // remove tries again
	return m.Err == nil
}

// remove removes what is left of a fleet that has stopped. It fails for a running fleet.
func (p workspace) remove() error {
	if p.hasFleetInCheckout() {
		if err := lab.Clean(p.link()); err != nil {
			return err
		}
	}
	if err := lab.Clean(p.fleetDir()); err != nil {
		return err
	}
	if err := sandbox.Unmount(p.storage); err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(p.storage), os.RemoveAll(p.link()))
}
