package runtimetest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	goruntime "runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

const (
	// envMachine is set for a test inside the machine. It names an empty directory for the machine's disk.
	envMachine = "PICKET_TEST_MACHINE"
	// MachineName is the machine's host name.
	MachineName = "machine-01"
	// MachineAddress is the address of the machine's only interface, which leads nowhere.
	MachineAddress = "198.51.100.10"
	// machineTemp is $TMPDIR in the machine. containerd needs it not to be an overlay, and sockets need it to be short.
	machineTemp = "/m"
)

// InMachine reports whether Machine started this test process. The test must still call Machine first.
func InMachine() bool { return os.Getenv(envMachine) != "" }

// Machine reruns the calling test, with additional flags, in a disposable machine, where it returns true. In the outer process it waits,
// propagates a failure and returns false. The machine has an in-memory overlay of the host's disk, its own /proc, /run, network, host name
// and PIDs, and a shared root mount, as under systemd. Only the kernel, /dev, the hardware in /sys and Go's build cache are real.
func Machine(t *testing.T, flags ...string) (inside bool) {
	t.Helper()
	if dir := os.Getenv(envMachine); dir != "" {
		if err := enterMachine(dir); err != nil {
			t.Fatalf("cannot make the machine: %v", err)
		}
		return true
	}
	args := append([]string{"-test.run", "^" + t.Name() + "$", "-test.v"}, flags...)
	if end, ok := t.Deadline(); ok {
		args = append(args, "-test.timeout", time.Until(end).String())
	}
	cmd := exec.Command(os.Args[0], args...)
	cmd.Env = append(os.Environ(), envMachine+"="+t.TempDir())
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWNET | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC,
		Pdeathsig:  syscall.SIGKILL,
	}
	goruntime.LockOSThread() // Pdeathsig fires when the parent thread exits
	defer goruntime.UnlockOSThread()
	if err := cmd.Run(); err != nil {
		t.Errorf("in the machine: %v", err)
	}
	return false
}

// enterMachine sets up the machine in this process, which has new namespaces.
func enterMachine(dir string) error {
	cwd, err := os.Getwd()
	if err != nil {
		return fmt.Errorf("cannot tell the working directory: %w", err)
	}
	disk, err := machineDisk(dir)
	if err == nil {
		err = machineMounts(disk, dir)
	}
	if err == nil {
		err = changeRoot(disk)
	}
	if err == nil {
		err = machineNetwork()
	}
	if err != nil {
		return err
	}
	return errors.Join(os.Unsetenv(envMachine), os.Setenv("TMPDIR", machineTemp), unix.Sethostname([]byte(MachineName)), os.Chdir(cwd))
}

// machineDisk mounts an overlay of the real disk that keeps writes in memory.
func machineDisk(dir string) (disk string, err error) {
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return "", fmt.Errorf("cannot keep the mounts apart: %w", err)
	}
	if err := mountAt(dir, "tmpfs", "mode=755"); err != nil {
		return "", err
	}
	at := func(name string) string { return filepath.Join(dir, name) }
	for _, name := range []string{"disk", "written", "work", "temp"} {
		if err := os.Mkdir(at(name), 0o755); err != nil {
			return "", fmt.Errorf("cannot make the machine's disk: %w", err)
		}
	}
	err = mountAt(at("disk"), "overlay", fmt.Sprintf("lowerdir=/,upperdir=%s,workdir=%s", at("written"), at("work")))
	if err != nil {
		return "", err
	}
	return at("disk"), bindMount(at("temp"), filepath.Join(at("disk"), machineTemp), 0)
}

// machineMounts mounts the standard file systems and, read-only, the host's other disks.
func machineMounts(disk, dir string) error {
	at := func(name string) string { return filepath.Join(disk, name) }
	err := errors.Join(
		mountAt(at("proc"), "proc", ""), mountAt(at("sys"), "sysfs", ""), mountAt(at("run"), "tmpfs", "mode=755"),
		bindMount("/sys/fs/cgroup", at("sys/fs/cgroup"), unix.MS_REC), bindMount("/dev", at("dev"), unix.MS_REC), mountAt(at("dev/shm"), "tmpfs", "mode=1777"),
	)
	if err != nil {
		return err
	}
	if cache := goCache(); cache != "" {
		if err := bindMount(cache, at(cache), 0); err != nil {
			return err
		}
	}
	others, err := otherDisks(dir)
	if err != nil {
		return err
	}
	for _, path := range others {
		if err := bindMount(path, at(path), 0); err != nil {
			return err
		}
		if err := unix.Mount("", at(path), "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, ""); err != nil {
			return fmt.Errorf("cannot protect %s: %w", path, err)
		}
	}
	return nil
}

// goCache returns the directory of Go's build cache, or "". It is not overlaid, because go touches the files, which would copy them.
func goCache() string {
	dir := os.Getenv("GOCACHE")
	if user, err := os.UserCacheDir(); dir == "" && err == nil {
		dir = filepath.Join(user, "go-build")
	}
	if _, err := os.Stat(dir); err != nil {
		return ""
	}
	return dir
}

// otherDisks lists the mount points other than the root and those that machineMounts recreates, parents first.
func otherDisks(dir string) (paths []string, err error) {
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return nil, fmt.Errorf("cannot read the mounts: %w", err)
	}
	recreated := []string{"/proc", "/sys", "/dev", "/run", "/tmp", dir}
	for _, m := range mounts {
		if m.Mountpoint != "/" && !slices.ContainsFunc(recreated, func(r string) bool { return strings.HasPrefix(m.Mountpoint+"/", r+"/") }) {
			paths = append(paths, m.Mountpoint)
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths), nil
}

func mountAt(path, kind, options string) error {
	if err := os.MkdirAll(path, 0o755); err != nil {
		return fmt.Errorf("cannot make a mount point: %w", err)
	}
	if err := unix.Mount(kind, path, kind, 0, options); err != nil {
		return fmt.Errorf("cannot mount %s at %s: %w", kind, path, err)
	}
	return nil
}

func bindMount(from, to string, flags uintptr) error {
	info, err := os.Stat(from)
	if err != nil {
		return fmt.Errorf("cannot bind: %w", err)
	}
	if _, err := os.Stat(to); errors.Is(err, fs.ErrNotExist) && info.IsDir() {
		if err := os.MkdirAll(to, 0o755); err != nil {
			return fmt.Errorf("cannot make a mount point: %w", err)
		}
	}
	if err := unix.Mount(from, to, "", unix.MS_BIND|flags, ""); err != nil {
		return fmt.Errorf("cannot bind %s to %s: %w", from, to, err)
	}
	return nil
}

// changeRoot moves every thread of the process to a new root, and detaches the old root.
func changeRoot(root string) error {
	if err := os.Chdir(root); err != nil {
		return fmt.Errorf("cannot go to the new root: %w", err)
	}
	if err := unix.PivotRoot(".", "."); err != nil { // pivot_root(2): the old one is on top of the new one then
		return fmt.Errorf("cannot change the root: %w", err)
	}
	if err := unix.Unmount(".", unix.MNT_DETACH); err != nil {
		return fmt.Errorf("cannot let go of the old root: %w", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SHARED, ""); err != nil {
		return fmt.Errorf("cannot share the root: %w", err)
	}
	return nil
}

// machineNetwork gives the machine an address on a veth pair whose other end is unconnected.
func machineNetwork() error {
	for _, command := range []string{
		"link set lo up", "link add eth0 type veth peer name nowhere", "addr add " + MachineAddress + "/24 dev eth0", "link set eth0 up",
		"link set nowhere up", "route add default via 198.51.100.1",
	} {
		cmd := exec.Command("ip", strings.Fields(command)...)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("ip %s: %w: %s", command, err, out)
		}
	}
	return nil
}
