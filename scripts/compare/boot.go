package main

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	goruntime "runtime"

	"golang.org/x/sys/unix"
)

// bootCommand is the first argument with which this program runs as the first process of a machine.
const bootCommand = "boot-machine"

// kubeletSysctls are settings of the whole kernel that the kubelet insists on. A machine sees files with these values instead.
var kubeletSysctls = map[string]string{
	"vm/overcommit_memory": "1", "vm/panic_on_oom": "0", "kernel/panic": "10", "kernel/panic_on_oops": "1",
	"kernel/keys/root_maxkeys": "1000000", "kernel/keys/root_maxbytes": "25000000",
}

// boot sets up the new namespaces of a machine, and becomes a process that exits when its standard input is closed. The kernel then kills
// all processes of the machine, and removes its mounts and its network.
func boot(dir, cgroupName string) error {
	if os.Getpid() != 1 {
		return errors.New(bootCommand + " is for internal use")
	}
	goruntime.LockOSThread() // the cgroup namespace belongs to the thread that calls exec
	group, err := findCgroup(cgroupName)
	if err != nil {
		return err
	}
	if err := group.enter(); err != nil {
		return err
	}
	if err := unix.Sethostname([]byte(filepath.Base(dir))); err != nil {
		return fmt.Errorf("cannot set the host name: %w", err)
	}
	var m mounter
	m.mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
	m.mountKernel(dir, group)
	m.mountDisk(dir)
	m.mount("", "/", "", unix.MS_REC|unix.MS_SHARED, "") // as under systemd, but only within the machine
	if m.err != nil {
		return m.err
	}
	signal.Ignore(unix.SIGCHLD) // the kernel reaps orphans
	return unix.Exec("/bin/cat", []string{"cat"}, nil)
}

// mounter does nothing after its first error.
type mounter struct{ err error }

func (m *mounter) do(f func() error) {
	if m.err == nil {
		m.err = f()
	}
}

func (m *mounter) mkdir(path string) { m.do(func() error { return os.MkdirAll(path, 0o755) }) }

func (m *mounter) mount(source, target, kind string, flags uintptr, options string) {
	m.do(func() error {
		return os.NewSyscallError("mount "+target, unix.Mount(source, target, kind, flags, options))
	})
}

func (m *mounter) bind(source, target string) { m.mount(source, target, "", unix.MS_BIND, "") }

func (m *mounter) makeReadOnly(target string) {
	m.mount("", target, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, "")
}

// mountKernel mounts /proc and /sys so that the machine can change only its own network settings and cgroups.
func (m *mounter) mountKernel(dir string, group cgroup) {
	m.mount("proc", "/proc", "proc", 0, "")
	m.bind("/proc/sys", "/proc/sys")
	m.bind("/proc/sys/net", "/proc/sys/net")
	m.makeReadOnly("/proc/sys")
	for name, value := range kubeletSysctls {
		file := filepath.Join(dir, "sysctl", name)
		m.do(func() error { return writeFile(file, value+"\n") })
		m.bind(file, "/proc/sys/"+name)
	}
	m.do(func() error { return os.NewSyscallError("umount /sys", unix.Unmount("/sys", unix.MNT_DETACH)) })
	m.mount("sysfs", "/sys", "sysfs", unix.MS_RDONLY, "")
	m.mount("tmpfs", cgroupRoot, "tmpfs", 0, "mode=755")
	for controllers := range group {
		m.mkdir(hierarchyDir(controllers))
		m.mount("cgroup", hierarchyDir(controllers), "cgroup", 0, controllers)
	}
}

// mountDisk makes the root file system read-only, and redirects the directories that the systems write to.
func (m *mounter) mountDisk(dir string) {
	upper, work := filepath.Join(dir, "upper"), filepath.Join(dir, "work")
	m.mkdir(upper)
	m.mkdir(work)
	m.mount("overlay", "/etc", "overlay", 0, "lowerdir=/etc,upperdir="+upper+",workdir="+work)
	for _, path := range []string{"/etc/cni", "/etc/containerd", "/etc/docker", "/etc/picket", "/var/log", "/var/lib", "/var/tmp"} {
		m.mkdir(path)
		m.mkdir(dir + path)
		m.bind(dir+path, path)
	}
	m.mount("tmpfs", "/run", "tmpfs", 0, "mode=755")
	m.mount("tmpfs", "/dev/shm", "tmpfs", 0, "")
	m.makeReadOnly("/")
}

func writeFile(path, content string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(content), 0o600)
}
