package lab

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/internal/testkit/sandbox"
)

// EnvBinaries names a directory with the programs to test, such as those of a release.
const EnvBinaries = "PICKET_BINARIES"

// Programs returns the directory of picketd, picket and picket-logger. Unless EnvBinaries is set, the first call builds them.
var Programs = sync.OnceValues(func() (string, error) {
	if dir := os.Getenv(EnvBinaries); dir != "" {
		return dir, nil
	}
	return Build("picket", "./cmd/...")
})

// Build builds packages of this module into .scratch/programs/name, and returns that directory. All test suites share it, and go build
// links only the programs that are out of date.
func Build(name, packages string, ldflags ...string) (string, error) {
	root, err := ModuleRoot()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(root, ".scratch", "programs", name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	cmd := exec.Command("flock", dir+".lock", "go", "build", "-ldflags=-s -w "+strings.Join(ldflags, " "), "-o", dir+"/", packages)
	cmd.Dir, cmd.Env = root, append(os.Environ(), "CGO_ENABLED=0", "GOGC=400")
	return dir, sandbox.Run("", cmd)
}

// ModuleRoot returns the nearest directory with a go.mod, from the working directory upwards.
func ModuleRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for ; !file.Exists(filepath.Join(dir, "go.mod")); dir = filepath.Dir(dir) {
		if dir == filepath.Dir(dir) {
			return "", errors.New("cannot find go.mod: run this in picket's source tree")
		}
	}
	return dir, nil
}

// Install copies picketd, picket and picket-logger from a directory to the host, as a package upgrade does. Running processes are not
// affected: Restart starts the new agent.
func (h *Host) Install(from string) error {
	cmd := exec.Command("install", "-D", "-m", "755", "-t", h.binDir(),
		filepath.Join(from, "picketd"), filepath.Join(from, "picket"), filepath.Join(from, "picket-logger"))
	return sandbox.Run("", cmd)
}

func (h *Host) binDir() string { return filepath.Join(h.Dir, "bin") }

// binaryPath returns the path of a program that is installed on the host, or else of the lab's default.
func (h *Host) binaryPath(name string) string {
	if own := filepath.Join(h.binDir(), name); file.Exists(own) {
		return own
	}
	return filepath.Join(h.lab.options.Binaries, name)
}
