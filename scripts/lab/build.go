package lab

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// Build builds picketd, picket and picket-logger into a directory, from the module of the working directory.
func Build(dir string) error {
	cmd := exec.Command("go", "build", "-ldflags=-s -w", "-o", dir+string(os.PathSeparator), "github.com/picketd/picket/cmd/...")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("cannot build: %w: %s", err, bytes.TrimSpace(out))
	}
	return nil
}

// Install copies picketd, picket and picket-logger from a directory to the host, as a package upgrade does. Running processes are not
// affected: Restart starts the new agent.
func (h *Host) Install(from string) error {
	cmd := exec.Command("install", "-D", "-m", "755", "-t", h.binDir(),
		filepath.Join(from, "picketd"), filepath.Join(from, "picket"), filepath.Join(from, "picket-logger"))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("cannot install %s on %s: %w: %s", from, h.Name, err, bytes.TrimSpace(out))
	}
	return nil
}

func (h *Host) binDir() string { return filepath.Join(h.Dir, "bin") }

// binaryPath returns the path of a program that is installed on the host, or else of the lab's default.
func (h *Host) binaryPath(name string) string {
	if own := filepath.Join(h.binDir(), name); fileExists(own) {
		return own
	}
	return filepath.Join(h.lab.options.Binaries, name)
}

func fileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
