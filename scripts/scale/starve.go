package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/picketd/picket/internal/sys/chans"
)

// The starved processes share a quota of 0.01 % of a core each, a fortieth of what an idle agent uses.
const (
	quotaPeriod     = time.Second
	quotaPerProcess = 100 * time.Microsecond
	minQuota        = time.Millisecond // the kernel's limit
)

// starve gives the processes almost no CPU for a time, or none with freeze. It calls atEnd just before it releases them.
func starve(ctx context.Context, processes []*process, d time.Duration, freeze bool, atEnd func()) (err error) {
	if freeze {
		signalAll(processes, syscall.SIGSTOP)
		defer signalAll(processes, syscall.SIGCONT)
	} else {
		group, createErr := newCPUGroup()
		if createErr != nil {
			return fmt.Errorf("cannot create a cpu cgroup: %w; -freeze needs none", createErr)
		}
		defer func() { err = errors.Join(err, group.remove()) }()
		if err := group.throttle(processes); err != nil {
			return fmt.Errorf("cannot set a CPU quota: %w; -freeze needs none", err)
		}
	}
	chans.Sleep(ctx, d)
	atEnd()
	return nil
}

func signalAll(processes []*process, signal syscall.Signal) {
	for _, p := range processes {
		_ = syscall.Kill(p.pid, signal) // fleet.finish reports a process that has exited
	}
}

// cpuGroup is a temporary cgroup with the cpu controller.
type cpuGroup struct {
	dir  string
	home string // the cgroup of this process and its children
	v1   bool
}

func newCPUGroup() (cpuGroup, error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return cpuGroup{}, err
	}
	root, home, v1 := findCPUGroup(string(own))
	g := cpuGroup{dir: filepath.Join(root, fmt.Sprint("picket-scale-", os.Getpid())), home: filepath.Join(root, home), v1: v1}
	return g, os.Mkdir(g.dir, 0o755)
}

// findCPUGroup returns the mount point of the cpu controller, and the cgroup in it that the content of /proc/self/cgroup names.
func findCPUGroup(own string) (root, path string, v1 bool) {
	for line := range strings.Lines(own) {
		switch f := strings.SplitN(strings.TrimSpace(line), ":", 3); {
		case len(f) < 3:
		case strings.Contains(","+f[1]+",", ",cpu,"):
			return "/sys/fs/cgroup/cpu", f[2], true
		case f[1] == "":
			path = f[2]
		}
	}
	return "/sys/fs/cgroup", path, false
}

func writeControl(dir, file, value string) error {
	return os.WriteFile(filepath.Join(dir, file), []byte(value), 0o644)
}

func (g cpuGroup) throttle(processes []*process) error {
	for _, p := range processes {
		if err := writeControl(g.dir, "cgroup.procs", strconv.Itoa(p.pid)); err != nil && !errors.Is(err, syscall.ESRCH) {
			return err
		}
	}
	quota := fmt.Sprint(max(minQuota, time.Duration(len(processes))*quotaPerProcess).Microseconds())
	period := fmt.Sprint(quotaPeriod.Microseconds())
	if g.v1 {
		return errors.Join(writeControl(g.dir, "cpu.cfs_period_us", period), writeControl(g.dir, "cpu.cfs_quota_us", quota))
	}
	return writeControl(g.dir, "cpu.max", quota+" "+period)
}

// remove lifts the quota for all processes at once, and moves them back, with the children that they have started.
func (g cpuGroup) remove() error {
	file, unlimited := "cpu.max", "max"
	if g.v1 {
		file, unlimited = "cpu.cfs_quota_us", "-1"
	}
	lifted := writeControl(g.dir, file, unlimited)
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		pids, _ := os.ReadFile(filepath.Join(g.dir, "cgroup.procs"))
		for pid := range strings.FieldsSeq(string(pids)) {
			_ = writeControl(g.home, "cgroup.procs", pid) // if it has not exited, the cgroup cannot be removed
		}
		if err := os.Remove(g.dir); err == nil || time.Now().After(deadline) {
			return errors.Join(lifted, err)
		}
	}
}
