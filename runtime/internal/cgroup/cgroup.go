// Package cgroup sets the limits of pods and containers, as far as this host's cgroups allow, and counts out-of-memory kills.
package cgroup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	cgroupsv3 "github.com/containerd/cgroups/v3"
	"github.com/moby/sys/mountinfo"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/internal/sys/file"
)

const cgroupRoot = "/sys/fs/cgroup"

// Host describes the cgroups of this host. The cgroup driver is chosen as for a kubelet: systemd where systemd runs on cgroup v2,
// because it expects to be the only writer there; plain files everywhere else.
type Host struct {
	Unified bool // only cgroup v2, no v1
	Systemd bool // containers are systemd scopes

	// Unusable is why pods cannot have cgroups on a host that is itself a container; otherwise nil.
	Unusable error

	Missing   []string // the controllers that this host lacks, of "cpu", "memory" and "hugetlb"
	swap      bool     // the kernel accounts for swap
	hugepages []string // the sizes that the kernel has, such as "2MB"

	options []string // the mount options of cgroup v2 that apply to the whole host, whoever mounts it
}

// Limits are the limits of a pod or a container; zero means unset.
type Limits struct {
	CPUShares       uint64 // cgroup v1 scale, 2 to 262144
	CPUQuota        int64  // microseconds per CPUPeriod
	CPUPeriod       uint64
	MemoryLimit     int64 // bytes
	MemorySoftLimit int64 // bytes; only of a container
	Pids            int64 // processes and threads; only of a container
	OOMScoreAdj     int
	HugepageLimits  map[string]uint64 // "2MB" -> bytes
}

// Detect returns the cgroup features of this host.
func Detect() Host {
	c := Host{Unified: cgroupsv3.Mode() == cgroupsv3.Unified}
	_, err := os.Stat("/run/systemd/system")
	c.Systemd = c.Unified && err == nil
	if c.Unified && !c.Systemd {
		c.Unusable = vacateRoot(cgroupRoot)
	}
	for _, controller := range []string{"cpu", "memory", "hugetlb"} {
		if !c.canUse(controller) {
			c.Missing = append(c.Missing, controller)
		}
	}
	if !slices.Contains(c.Missing, "hugetlb") {
		c.hugepages = hugepageSizes()
	}
	if !c.Unified {
		c.swap = file.Exists(cgroupRoot + "/memory/memory.memsw.limit_in_bytes")
		return c
	}
	mounts, _ := mountinfo.GetMounts(firstUnifiedRoot) // unreadable: no options
	c.options = cgroupOptions(mounts)
	// The root cgroup never has this file. picketd's own cgroup has it if the kernel accounts for swap.
	if own, err := os.ReadFile("/proc/self/cgroup"); err == nil {
		_, path, _ := strings.Cut(strings.TrimSpace(string(own)), "::")
		c.swap = file.Exists(filepath.Join(cgroupRoot, path, "memory.swap.max"))
	}
	return c
}

// canUse reports whether pods can use a controller. The kernel may lack it, and a host that is itself a container may not get it. Some
// cannot be enabled for child cgroups, such as cpu while a real-time process is outside the root cgroup.
func (c Host) canUse(controller string) bool {
	if !c.Unified {
		return file.Exists(filepath.Join(cgroupRoot, controller))
	}
	if c.Unusable != nil {
		return false
	}
	file := "cgroup.controllers"
	if !c.Systemd { // systemd enables them for child cgroups by itself
		file = "cgroup.subtree_control"
		_ = os.WriteFile(filepath.Join(cgroupRoot, file), []byte("+"+controller), 0) // the result is read below
	}
	controllers, _ := os.ReadFile(filepath.Join(cgroupRoot, file)) // unreadable: none
	return slices.Contains(strings.Fields(string(controllers)), controller)
}

// supportedLimits leaves out the limits that this host cannot set.
func (c Host) supportedLimits(l Limits) Limits {
	if slices.Contains(c.Missing, "cpu") {
		l.CPUShares, l.CPUQuota = 0, 0
	}
	if slices.Contains(c.Missing, "memory") {
		l.MemoryLimit, l.MemorySoftLimit = 0, 0
	}
	return l
}

// firstUnifiedRoot selects the mount of cgroups v2. All such mounts have the same options.
func firstUnifiedRoot(m *mountinfo.Info) (skip, stop bool) {
	isRoot := m.FSType == "cgroup2" && m.Mountpoint == cgroupRoot
	return !isRoot, isRoot
}

// cgroupOptions returns the options that a further mount of cgroups v2 must repeat.
func cgroupOptions(mounts []*mountinfo.Info) (options []string) {
	for _, m := range mounts {
		for o := range strings.SplitSeq(m.VFSOptions, ",") {
			switch o {
			case "nsdelegate", "favordynmods", "memory_localevents", "memory_recursiveprot", "memory_hugetlb_accounting", "pids_localevents":
				options = append(options, o)
			}
		}
	}
	return options
}

// Mount returns a new mount that shows a container its cgroups. A container in the host's cgroup namespace, such as a privileged one, needs
// the host's mount options: a mount without them removes them on the whole host. See also BindMount.
func (c Host) Mount(privileged, hostNamespace bool) specs.Mount {
	access := []string{"ro"}
	if privileged {
		access = []string{"rw"}
	}
	if privileged || hostNamespace {
		access = append(access, c.options...)
	}
	options := append([]string{"nosuid", "noexec", "nodev", "relatime"}, access...)
	return specs.Mount{Destination: cgroupRoot, Type: "cgroup", Source: "cgroup", Options: options}
}

// BindMount shows a container the host's mount of cgroup v2. Unlike Mount, it cannot change the host's mount options, which crun before
// 1.27 does not pass on to the kernel.
func BindMount(writable bool) specs.Mount {
	access := "ro"
	if writable {
		access = "rw"
	}
	options := []string{"bind", "rprivate", "nosuid", "noexec", "nodev", access}
	return specs.Mount{Destination: cgroupRoot, Type: "bind", Source: cgroupRoot, Options: options}
}

// The parents of the pods' cgroups. Monitors recognize pods by the word kubepods. A kubelet manages only what is below its own /kubepods.
const (
	podsParent   = "/picket/kubepods"
	formerParent = "/picket" // of the pods that an earlier release has started
)

// Parent returns the default cgroup of a pod. A pod keeps the cgroup that it has.
func (c Host) Parent(podUID string) string { return c.parentBelow(cgroupRoot, podUID) }

func (c Host) parentBelow(root, podUID string) string {
	if former := formerParent + "/pod" + podUID; c.exists(root, former) {
		return former
	}
	return podsParent + "/pod" + podUID
}

// exists reports whether a pod's cgroup has been created, or has limits.
func (c Host) exists(root, parent string) bool {
	if c.Unified {
		return file.Exists(filepath.Join(root, c.podDir(parent))) || (c.Systemd && file.Exists(filepath.Join(systemdControl, sliceOf(parent)+".d")))
	}
	return slices.ContainsFunc([]string{"cpu", "memory", "devices"}, func(hierarchy string) bool {
		return file.Exists(filepath.Join(root, hierarchy, parent))
	})
}

// podDir returns the directory of a pod's cgroup within a hierarchy.
func (c Host) podDir(parent string) string {
	if !c.Systemd || parent == "/" {
		return parent
	}
	return filepath.Join(c.podDir(filepath.Dir(parent)), sliceOf(parent))
}

// UnifiedDir returns the directory of a pod's default cgroup in the hierarchy of cgroup v2. Most hosts with cgroup v1 mount that too,
// without controllers, and runc adds containers to it.
func (c Host) UnifiedDir(podUID string) string {
	if c.Unified {
		return filepath.Join(cgroupRoot, c.podDir(c.Parent(podUID)))
	}
	return filepath.Join(cgroupRoot, "unified", c.Parent(podUID))
}

// containerDir is podDir for a container.
func (c Host) containerDir(parent, key string) string {
	if c.Systemd {
		key = scopePrefix + "-" + key + ".scope"
	}
	return filepath.Join(c.podDir(parent), key)
}

// scopePrefix is how monitoring tools recognize the scopes of containerd.
const scopePrefix = "cri-containerd"

// Path returns a container's cgroup in the cgroup driver's notation.
func (c Host) Path(parent, key string) string {
	if c.Systemd {
		return sliceOf(parent) + ":" + scopePrefix + ":" + key
	}
	return filepath.Join(parent, key)
}

// sliceOf turns "/picket/pod1-2" into "picket-pod1_2.slice": a dash in a slice's name separates levels.
func sliceOf(parent string) string {
	return strings.ReplaceAll(strings.ReplaceAll(strings.Trim(parent, "/"), "-", "_"), "/", "-") + ".slice"
}

// Apply puts a container's limits into its spec.
func (c Host) Apply(l *specs.Linux, limits Limits) {
	limits = c.supportedLimits(limits)
	l.Resources.CPU = &specs.LinuxCPU{}
	if limits.CPUShares > 0 {
		l.Resources.CPU.Shares = &limits.CPUShares
	}
	if limits.CPUQuota > 0 {
		l.Resources.CPU.Quota, l.Resources.CPU.Period = &limits.CPUQuota, &limits.CPUPeriod
	}
	if limits.MemoryLimit > 0 {
		l.Resources.Memory = &specs.LinuxMemory{Limit: &limits.MemoryLimit}
		if c.swap && !c.Unified { // the limit of memory and swap together: no swap is left
			l.Resources.Memory.Swap = &limits.MemoryLimit
		}
	}
	if limits.MemorySoftLimit > 0 {
		l.Resources.Memory = cmp.Or(l.Resources.Memory, &specs.LinuxMemory{})
		l.Resources.Memory.Reservation = &limits.MemorySoftLimit
	}
	if limits.Pids > 0 {
		l.Resources.Pids = &specs.LinuxPids{Limit: &limits.Pids}
	}
	for _, size := range c.hugepages { // sizes that the container does not request are limited to 0
		l.Resources.HugepageLimits = append(l.Resources.HugepageLimits, specs.LinuxHugepageLimit{Pagesize: size, Limit: limits.HugepageLimits[size]})
	}
	if !c.Unified || slices.Contains(c.Missing, "memory") {
		return
	}
	l.Resources.Unified = map[string]string{"memory.oom.group": "1"} // the kernel kills the whole container, not one process, as with a kubelet
	if c.swap {                                                      // also without a memory limit; v1 has no such setting
		l.Resources.Unified["memory.swap.max"] = "0"
	}
}

// RemovePod removes a pod's cgroup and its children from every hierarchy. It fails if they still contain processes.
func (c Host) RemovePod(ctx context.Context, parent string) error {
	if c.Systemd {
		return stopSlice(ctx, sliceOf(parent))
	}
	roots := []string{cgroupRoot}
	if !c.Unified {
		roots, _ = filepath.Glob(cgroupRoot + "/*") // the pattern is well-formed
	}
	for i, root := range roots {
		roots[i] = filepath.Join(root, parent)
	}
	return Remove(ctx, roots...)
}

// Uninstall removes the parent of all pods, unless it contains the pods of another agent.
func (c Host) Uninstall(ctx context.Context) error {
	if c.Systemd {
		const slice = "picket.slice"
		hasPods := func(parent string) bool {
			pods, _ := filepath.Glob(filepath.Join(cgroupRoot, c.podDir(parent+"/pod*"))) // the pattern is well-formed
			return len(pods) > 0
		}
		if hasPods(podsParent) || hasPods(formerParent) || !file.Exists(filepath.Join(cgroupRoot, slice)) {
			return nil
		}
		return stopSlice(ctx, slice)
	}
	for _, pattern := range []string{podsParent, formerParent, "/*" + podsParent, "/*" + formerParent} { // cgroup v2, and v1
		parents, _ := filepath.Glob(cgroupRoot + pattern) // the patterns are well-formed
		for _, parent := range parents {
			_ = os.Remove(parent) // fails if it contains pods
		}
	}
	return nil
}

// busyTimeout bounds the wait for cgroups that the kernel reports as busy although their last process has ended.
const busyTimeout = time.Second

// Remove removes cgroups and those below. They are directories of mounted hierarchies.
func Remove(ctx context.Context, dirs ...string) error {
	var errs []error
	deadline := time.Now().Add(busyTimeout)
	for _, dir := range dirs {
		errs = append(errs, removeBusy(ctx, dir, deadline))
	}
	return errors.Join(errs...)
}

func removeBusy(ctx context.Context, dir string, deadline time.Time) error {
	for {
		err := removeTree(dir)
		if !errors.Is(err, unix.EBUSY) || time.Now().After(deadline) {
			return err
		}
		if !chans.Sleep(ctx, 10*time.Millisecond) {
			return err
		}
	}
}

func removeTree(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("cannot read cgroup: %w", err)
	}
	for _, e := range entries {
		if e.IsDir() {
			if err := removeTree(filepath.Join(dir, e.Name())); err != nil {
				return err
			}
		}
	}
	if err := unix.Rmdir(dir); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("cannot remove cgroup %s: %w", dir, err)
	}
	return nil
}

// stopSlice removes a pod's slice from systemd, which created it by itself for the first container and would keep it.
func stopSlice(ctx context.Context, slice string) error {
	if out, err := exec.CommandContext(ctx, "systemctl", "stop", "--", slice).CombinedOutput(); err != nil {
		return fmt.Errorf("cannot stop %s: %w: %s", slice, err, out)
	}
	if err := os.RemoveAll(filepath.Join(systemdControl, slice+".d")); err != nil {
		return fmt.Errorf("cannot remove the properties of %s: %w", slice, err)
	}
	return nil
}
