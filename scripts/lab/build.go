package lab

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// Build builds picketd, picket and picket-logger into a directory, from the source that the caller is in.
func Build(dir string) error {
	cmd := exec.Command("go", "build", "-o", dir+string(os.PathSeparator), "github.com/picketd/picket/cmd/...")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("cannot build: %w: %s", err, bytes.TrimSpace(out))
	}
	return nil
}

// Install gives the host its own picketd, picket and picket-logger, copied from a directory, or replaces them, as a package's upgrade does.
// Whatever runs keeps running as it is: Restart starts the new agent.
func (h *Host) Install(from string) error {
	cmd := exec.Command("install", "-D", "-m", "755", "-t", h.binDir(),
		filepath.Join(from, "picketd"), filepath.Join(from, "picket"), filepath.Join(from, "picket-logger"))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("cannot install %s on %s: %w: %s", from, h.Name, err, bytes.TrimSpace(out))
	}
	return nil
}

func (h *Host) binDir() string { return filepath.Join(h.Dir, "bin") }

// binaryPath is the path of a program of the host's own, or of the lab's where it has none.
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
