package runtimetest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	goruntime "runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/moby/sys/mountinfo"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
)

// tempDirPrefix is the pattern of StartTemporary's directories.
const tempDirPrefix = "pkt-"

// Close stops all containers and containerd, and removes Dir with its mounts. After an error it continues, and cleans up by force.
func (c *Containerd) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	errs := []error{c.removeContainers(ctx), c.Stop(), c.killShims(), c.removeSockets()}
	removeCgroups(c.cgroups)
	errs = append(errs, unmountUnder(c.Dir))
	if mounts := Mounts(c.Dir); len(mounts) > 0 { // never delete through a mount
		return errors.Join(append(errs, fmt.Errorf("still mounted: %s", mounts))...)
	}
	if c.lock != nil {
		defer c.lock.Close()
	}
	return errors.Join(append(errs, os.RemoveAll(c.Dir))...)
}

// removeContainers removes the containers of every namespace through containerd.
func (c *Containerd) removeContainers(ctx context.Context) error {
	if c.cmd == nil {
		if err := c.Restart(ctx); err != nil {
			return err
		}
	}
	cl, err := c.Client("default")
	if err != nil {
		return err
	}
	defer func() { _ = cl.Close() }()
	all, err := cl.NamespaceService().List(ctx)
	if err != nil {
		return fmt.Errorf("cannot list containerd's namespaces: %w", err)
	}
	var errs []error
	for _, ns := range all {
		ctx := namespaces.WithNamespace(ctx, ns)
		list, err := cl.Containers(ctx)
		errs = append(errs, err)
		for _, ctr := range list {
			errs = append(errs, c.removeContainer(ctx, ctr))
		}
		_ = os.Remove(filepath.Join(runcRoot, ns)) // runc's state is outside Dir; this fails if it is in use
	}
	return errors.Join(errs...)
}

func (c *Containerd) removeContainer(ctx context.Context, ctr client.Container) error {
	if info, err := ctr.Info(ctx, client.WithoutRefreshedMetadata); err == nil && info.Spec != nil {
		var spec specs.Spec
		if json.Unmarshal(info.Spec.GetValue(), &spec) == nil && spec.Linux != nil && strings.HasPrefix(spec.Linux.CgroupsPath, "/") {
			c.cgroups[filepath.Dir(spec.Linux.CgroupsPath)] = true
		}
	}
	if task, err := ctr.Task(ctx, nil); err == nil {
		_, _ = task.Delete(ctx, client.WithProcessKill) // fails if the shim is dead, but the container can still be deleted
	}
	if err := ctr.Delete(ctx, client.WithSnapshotCleanup); err != nil {
		return fmt.Errorf("cannot remove container %s: %w", ctr.ID(), err)
	}
	return nil
}

// Shims lists the PIDs of this containerd's shims.
func (c *Containerd) Shims() (pids []int) {
	for _, pid := range allPIDs() {
		cmdline, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)) // gone: empty
		args := strings.Split(string(cmdline), "\x00")
		if strings.HasPrefix(filepath.Base(args[0]), "containerd-shim") && slices.Contains(args, c.Address) {
			pids = append(pids, pid)
		}
	}
	return pids
}

func allPIDs() []int {
	entries, _ := os.ReadDir("/proc")
	var pids []int
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

// Children lists the child processes of pid. For a shim, these are its containers' init processes and log writers.
func Children(pid int) []int {
	return slices.DeleteFunc(allPIDs(), func(p int) bool { return parentOf(p) != pid })
}

// Alive reports whether a process exists and is not a zombie.
func Alive(pid int) bool {
	state := statOf(pid)[0]
	return state != "" && state != "Z" && state != "X"
}

// StopShim suspends the shim of a container's process until the returned function is called or the test ends.
func StopShim(t testing.TB, process int) (resume func()) {
	t.Helper()
	shim := parentOf(process)
	if err := syscall.Kill(shim, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", shim))
	for _, thread := range threads { // the signal stops the threads one by one
		for id, _ := strconv.Atoi(filepath.Base(thread)); Alive(id) && statOf(id)[0] != "T"; {
			goruntime.Gosched()
		}
	}
	resume = sync.OnceFunc(func() { _ = syscall.Kill(shim, syscall.SIGCONT) })
	t.Cleanup(resume)
	return resume
}

func parentOf(pid int) int {
	parent, _ := strconv.Atoi(statOf(pid)[1])
	return parent
}

// statOf returns a process's state and parent PID, both empty if the process is gone.
func statOf(pid int) [2]string {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, rest, _ := strings.Cut(string(stat), ") ") // the name before may contain anything
	if fields := strings.Fields(rest); len(fields) > 1 {
		return [2]string{fields[0], fields[1]}
	}
	return [2]string{}
}

// killShims kills the remaining shims, each after its children, because orphaned processes are reparented to the shim.
func (c *Containerd) killShims() error {
	deadline := time.Now().Add(stopTimeout)
	for {
		shims := c.Shims()
		if len(shims) == 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("shims do not end: %v", shims)
		}
		for _, shim := range shims {
			children := Children(shim)
			signalAll(children, syscall.SIGKILL)
			if len(children) == 0 {
				_ = syscall.Kill(shim, syscall.SIGKILL)
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// removeSockets removes the sockets of shims that were killed: containerd keeps them outside its own directories.
func (c *Containerd) removeSockets() error {
	var errs []error
	for _, name := range []string{"address", "bootstrap.json"} {
		files, _ := filepath.Glob(filepath.Join(c.Dir, "state/io.containerd.runtime.v2.task/*/*", name))
		for _, file := range files {
			data, _ := os.ReadFile(file)
			_, path, found := strings.Cut(string(data), "unix://")
			path, _, _ = strings.Cut(path, `"`)
			if err := os.Remove(path); found && err != nil && !errors.Is(err, os.ErrNotExist) {
				errs = append(errs, fmt.Errorf("cannot remove a shim's socket: %w", err))
			}
		}
	}
	return errors.Join(errs...)
}

// removeCgroups removes pods' cgroups that are empty, in every hierarchy.
func removeCgroups(parents map[string]bool) {
	for parent := range parents {
		for _, root := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/*"} {
			dirs, _ := filepath.Glob(filepath.Join(root, parent))
			for _, dir := range dirs {
				_ = os.Remove(dir) // fails if it is in use
			}
		}
	}
}

// Mounts lists the mount points at and below dir, newest first.
func Mounts(dir string) (points []string) {
	mounts, _ := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	for _, m := range slices.Backward(mounts) {
		points = append(points, m.Mountpoint)
	}
	return points
}

func unmountUnder(dir string) error {
	var errs []error
	for _, point := range Mounts(dir) {
		if err := unix.Unmount(point, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
			errs = append(errs, fmt.Errorf("cannot unmount %s: %w", point, err))
		}
	}
	return errors.Join(errs...)
}

// cleanUpAbandoned cleans up after killed callers of StartTemporary. Their containerd died with them, but their containers did not.
func cleanUpAbandoned(ctx context.Context) {
	dirs, _ := filepath.Glob(filepath.Join(os.TempDir(), tempDirPrefix+"*"))
	for _, dir := range dirs {
		lock, err := lockDir(dir, 0)
		if err != nil {
			continue // being made, in use, or not ours
		}
		c, err := Start(ctx, dir)
		if err != nil {
			_ = Leftover(dir).killShims()
			_ = unmountUnder(dir)
		} else {
			_ = c.Close()
		}
		lock.Close()
	}
}

// newDir creates and locks a temporary directory. The directory gets the name that cleanUpAbandoned looks for only once it is locked.
func newDir() (dir string, lock *os.File, err error) {
	unlocked, err := os.MkdirTemp("", "new-"+tempDirPrefix)
	if err != nil {
		return "", nil, fmt.Errorf("cannot make containerd's directory: %w", err)
	}
	if lock, err = lockDir(unlocked, os.O_CREATE); err != nil {
		return "", nil, err
	}
	dir = filepath.Join(filepath.Dir(unlocked), strings.TrimPrefix(filepath.Base(unlocked), "new-"))
	if err := os.Rename(unlocked, dir); err != nil {
		return "", nil, fmt.Errorf("cannot name containerd's directory: %w", errors.Join(err, lock.Close()))
	}
	return dir, lock, nil
}

// lockDir marks dir as in use for as long as this process lives. flag is os.O_CREATE for a new directory.
func lockDir(dir string, flag int) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, "owner"), os.O_RDWR|flag, 0o600)
	if err != nil {
		return nil, fmt.Errorf("cannot open lock: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, fmt.Errorf("cannot lock %s: %w", f.Name(), err)
	}
	ours, err := f.Stat()
	if there, gone := os.Stat(f.Name()); err != nil || gone != nil || !os.SameFile(ours, there) {
		f.Close()
		return nil, fmt.Errorf("%s was taken away just now", dir)
	}
	return f, nil
}
