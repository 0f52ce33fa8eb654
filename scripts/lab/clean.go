package lab

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/internal/testkit/polltest"
	"github.com/picketd/picket/internal/testkit/sandbox"
	"github.com/picketd/picket/runtime/runtimetest"
)

const (
	// tempPrefix is the name prefix of the temporary directories of New.
	tempPrefix = "picket-lab-"
	// exitTimeout is how long killed processes may take to exit.
	exitTimeout = 10 * time.Second
)

// Clean removes the leftovers of a lab in dir whose process was killed. It fails if the lab is in use, but not if there is no lab.
func Clean(dir string) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	if _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) {
		return unlinkHome(dir)
	}
	lock, err := sandbox.Lock(dir, os.O_CREATE)
	if err != nil {
		return err
	}
	if err := destroyLab(dir); err != nil {
		return errors.Join(err, lock.Close())
	}
	return removeAndUnlock(lock, dir)
}

// Owner returns the process that owns the lab in dir, if there is one.
func Owner(dir string) (pid int, ok bool) { return sandbox.Owner(dir) }

// createAndLock creates dir, or a temporary directory if dir is empty, and locks it for the lifetime of this process.
func createAndLock(dir string) (held string, lock *os.File, err error) {
	if dir == "" {
		return sandbox.LockTemp(tempPrefix)
	}
	dir, err = filepath.Abs(dir)
	if err != nil {
		return "", nil, err
	}
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return "", nil, err
	}
	lock, err = sandbox.Lock(dir, os.O_CREATE)
	return dir, lock, err
}

// removeAndUnlock removes a lab's directory, which must contain no mounts, and releases its lock.
func removeAndUnlock(lock *os.File, dir string) error {
	return errors.Join(os.RemoveAll(dir), lock.Close())
}

// removeLeftovers cleans dir, which the caller has locked, and all unlocked temporary labs.
func removeLeftovers(dir string) error {
	if err := destroyLab(dir); err != nil {
		return err
	}
	others, _ := filepath.Glob(filepath.Join(os.TempDir(), tempPrefix+"*"))
	for _, other := range others {
		if other != dir {
			_ = Clean(other) // in use, or owned by another user
		}
	}
	return nil
}

// destroyLab removes everything in dir except the lock, and the lab's processes, mounts and network link.
func destroyLab(dir string) error {
	hosts, _ := filepath.Glob(filepath.Join(dir, "host-*"))
	errs := make([]error, 0, len(hosts)+2)
	for _, host := range hosts {
		errs = append(errs, killOrphans(host), powerOff(host, nil))
	}
	errs = append(errs, unlinkHome(dir), sandbox.Unmount(dir))
	if err := errors.Join(errs...); err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.Name() != sandbox.LockFile {
			errs = append(errs, os.RemoveAll(filepath.Join(dir, e.Name())))
		}
	}
	return errors.Join(errs...)
}

// killOrphans kills a host's agent and containerd if they have outlived their lab. They are identified by their configuration files.
func killOrphans(host string) error {
	configs := map[string]string{"picketd": filepath.Join(host, "picketd.yaml"), "containerd": filepath.Join(host, "c", "config.toml")}
	isOrphan := func(args []string) bool {
		config, ok := configs[filepath.Base(args[0])]
		return ok && slices.Equal(args[1:], []string{"--config", config})
	}
	return polltest.Poll(exitTimeout, func() error {
		left := sandbox.Find(isOrphan)
		if len(left) == 0 {
			return nil
		}
		sandbox.SignalAll(left, syscall.SIGKILL)
		return fmt.Errorf("processes %v do not end", left)
	})
}

// powerOff kills everything on a host whose agent has stopped, and keeps its disk. containerd is nil if the process that started it has
// died.
func powerOff(host string, containerd *runtimetest.Containerd) error {
	if containerd == nil {
		containerd = runtimetest.Leftover(filepath.Join(host, "c"))
	}
	if err := containerd.Crash(); err != nil {
		return err
	}
	run := filepath.Join(host, "run")
	pods, _ := filepath.Glob(filepath.Join(run, "pods", "*"))
	errs := make([]error, 0, len(pods)+1)
	for _, pod := range pods {
		errs = append(errs, removeCgroup("picket/kubepods/pod"+filepath.Base(pod)), removeCgroup("picket/pod"+filepath.Base(pod)))
	}
	if err := errors.Join(append(errs, sandbox.Unmount(host))...); err != nil {
		return err
	}
	entries, _ := os.ReadDir(run) // none: it has never run
	for _, e := range entries {
		errs = append(errs, os.RemoveAll(filepath.Join(run, e.Name())))
	}
	return errors.Join(errs...)
}

// removeCgroup removes the cgroups of a pod and its containers from every hierarchy, and kills their processes.
func removeCgroup(name string) error {
	if file.Exists("/run/systemd/system") { // systemd's driver: runtime.sliceOf
		_ = exec.Command("systemctl", "stop", strings.NewReplacer("-", "_", "/", "-").Replace(name)+".slice").Run() // there is none on cgroup v1
	}
	return sandbox.RemoveCgroups(sandbox.Cgroups(name)...)
}
