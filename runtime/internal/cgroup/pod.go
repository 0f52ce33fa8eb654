package cgroup

import (
	"context"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/internal/sys/waitfor"
)

// systemdControl is the directory in which systemd stores properties that were set with "set-property --runtime".
const systemdControl = "/run/systemd/system.control"

// LimitPod creates a pod's cgroup and sets its limits, which apply to all its containers together. Another call changes nothing.
func (c Host) LimitPod(ctx context.Context, parent string, limits Limits) error {
	limits = c.supportedLimits(limits)
	if c.Systemd {
		slice, properties := sliceOf(parent), sliceProperties(limits)
		if len(properties) == 0 {
			return nil
		}
		defer waitfor.Step(ctx, "systemd to set the limits of "+slice)()
		set := exec.CommandContext(ctx, "systemctl", append([]string{"set-property", "--runtime", "--", slice}, properties...)...)
		if out, err := set.CombinedOutput(); err != nil {
			return fmt.Errorf("cannot set the limits of %s: %w: %s", slice, err, out)
		}
		return nil
	}
	for _, f := range c.podFiles(parent, limits) {
		if err := c.writeFile(f); err != nil {
			return fmt.Errorf("cannot set the pod's limits: %w", err)
		}
	}
	return nil
}

// cgroupFile is a value for a file of a cgroup.
type cgroupFile struct {
	controller string
	cgroup     string // "/picket/kubepods/pod<uid>"
	name       string
	value      string
}

// podFiles returns a pod's limits as values for cgroup files, in the order in which they must be written.
func (c Host) podFiles(parent string, l Limits) []cgroupFile {
	var files []cgroupFile
	add := func(controller, v1, v2, value1, value2 string) {
		f := cgroupFile{controller: controller, cgroup: parent, name: v1, value: value1}
		if c.Unified {
			f.name, f.value = v2, value2
		}
		if f.name != "" {
			files = append(files, f)
		}
	}
	if l.CPUShares > 0 {
		add("cpu", "cpu.shares", "cpu.weight", fmt.Sprint(l.CPUShares), fmt.Sprint(cpuWeight(l.CPUShares)))
	}
	if l.CPUQuota > 0 {
		add("cpu", "cpu.cfs_period_us", "", fmt.Sprint(l.CPUPeriod), "")
		add("cpu", "cpu.cfs_quota_us", "cpu.max", fmt.Sprint(l.CPUQuota), fmt.Sprint(l.CPUQuota)+" "+fmt.Sprint(l.CPUPeriod))
	}
	if l.MemoryLimit > 0 {
		add("memory", "memory.limit_in_bytes", "memory.max", fmt.Sprint(l.MemoryLimit), fmt.Sprint(l.MemoryLimit))
	}
	for _, size := range c.hugepages { // sizes that the pod does not request are limited to 0, as with a kubelet
		limit := fmt.Sprint(l.HugepageLimits[size])
		add("hugetlb", "hugetlb."+size+".limit_in_bytes", "hugetlb."+size+".max", limit, limit)
	}
	return files
}

// sliceProperties returns a pod's limits as systemd properties. systemd has none for huge pages, so only container limits cover those.
func sliceProperties(l Limits) []string {
	var properties []string
	if l.CPUShares > 0 {
		properties = append(properties, "CPUWeight="+fmt.Sprint(cpuWeight(l.CPUShares)))
	}
	if l.CPUQuota > 0 {
		// systemd 239 accepts whole percentages only. Rounded up, the pod's limit is never below its containers' own, which stay exact.
		period := int64(l.CPUPeriod)
		properties = append(properties, "CPUQuota="+fmt.Sprint((100*l.CPUQuota+period-1)/period)+"%")
	}
	if l.MemoryLimit > 0 {
		properties = append(properties, "MemoryMax="+fmt.Sprint(l.MemoryLimit))
	}
	return properties
}

// cpuWeight converts CPU shares of cgroup v1 to a weight of cgroup v2, as runc does. The ends of both scales (2 and 262144, 1 and 10000)
// and their defaults (1024, 100) are on one parabola of the logarithms.
func cpuWeight(shares uint64) uint64 {
	l := math.Log2(float64(min(max(shares, 2), 262144)))
	return uint64(math.Ceil(math.Pow(10, (l*l+125*l)/612-7.0/34)))
}

// writeFile creates a cgroup and sets one of its values.
func (c Host) writeFile(f cgroupFile) error {
	root := cgroupRoot
	if !c.Unified {
		root = filepath.Join(cgroupRoot, f.controller)
	}
	dir := filepath.Join(root, f.cgroup)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("cannot create cgroup: %w", err)
	}
	if c.Unified && !file.Exists(filepath.Join(dir, f.name)) {
		if err := enableController(root, f.cgroup, f.controller); err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(dir, f.name), []byte(f.value), 0o644)
}

// enableController enables a controller for a cgroup of v2. Each level has to enable it for the next one.
func enableController(root, cgroup, controller string) error {
	dir := root
	for part := range strings.SplitSeq(strings.Trim(cgroup, "/"), "/") {
		if err := os.WriteFile(filepath.Join(dir, "cgroup.subtree_control"), []byte("+"+controller), 0o644); err != nil {
			return fmt.Errorf("cannot enable controller %s: %w", controller, err)
		}
		dir = filepath.Join(dir, part)
	}
	return nil
}

// hugepageSizes returns the sizes of huge pages that the kernel has, such as "2MB".
func hugepageSizes() (sizes []string) {
	dirs, _ := filepath.Glob("/sys/kernel/mm/hugepages/hugepages-*kB") // the pattern is well-formed
	for _, dir := range dirs {
		kilobytes, err := strconv.Atoi(strings.TrimSuffix(strings.TrimPrefix(filepath.Base(dir), "hugepages-"), "kB"))
		if err == nil {
			sizes = append(sizes, hugepageName(kilobytes))
		}
	}
	return sizes
}

// hugepageName formats a page size as in the names of cgroup files.
func hugepageName(kilobytes int) string {
	switch {
	case kilobytes%(1<<20) == 0:
		return strconv.Itoa(kilobytes>>20) + "GB"
	case kilobytes%(1<<10) == 0:
		return strconv.Itoa(kilobytes>>10) + "MB"
	}
	return strconv.Itoa(kilobytes) + "KB"
}
