package cgroup

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// Usage is the processor time and the memory of a container. Sizes are bytes.
type Usage struct {
	CPU                             time.Duration
	Memory, InactiveFile, Anonymous uint64
	PageFaults, MajorPageFaults     uint64
}

// Usage reads a container's usage from its cgroup, which must be below the pod's default cgroup.
func (c Host) Usage(podUID, key string) (Usage, error) { return c.usageBelow(cgroupRoot, podUID, key) }

func (c Host) usageBelow(root, podUID, key string) (u Usage, err error) {
	dir := c.containerDir(c.parentBelow(root, podUID), key)
	read := func(hierarchy, file string) string {
		data, failure := os.ReadFile(filepath.Join(root, hierarchy, dir, file))
		err = cmp.Or(err, failure)
		return string(data)
	}
	number := func(text, key string) uint64 {
		_, rest, _ := strings.Cut("\n"+text, "\n"+key)
		line, _, _ := strings.Cut(rest, "\n")
		n, failure := strconv.ParseUint(line, 10, 64)
		err = cmp.Or(err, failure)
		return n
	}
	if c.Unified {
		stat := read("", "memory.stat")
		u = Usage{
			CPU: time.Duration(number(read("", "cpu.stat"), "usage_usec ")) * time.Microsecond, Memory: number(read("", "memory.current"), ""),
			InactiveFile: number(stat, "inactive_file "), Anonymous: number(stat, "anon "),
			PageFaults: number(stat, "pgfault "), MajorPageFaults: number(stat, "pgmajfault "),
		}
		return u, err
	}
	stat := read("memory", "memory.stat")
	u = Usage{
		CPU: time.Duration(number(read("cpuacct", "cpuacct.usage"), "")), Memory: number(read("memory", "memory.usage_in_bytes"), ""),
		InactiveFile: number(stat, "total_inactive_file "), Anonymous: number(stat, "total_rss "),
		PageFaults: number(stat, "total_pgfault "), MajorPageFaults: number(stat, "total_pgmajfault "),
	}
	return u, err
}

// PodCPU returns the processor time of a pod's default cgroup; 0 if it cannot be read.
func (c Host) PodCPU(podUID string) time.Duration {
	hierarchy, file, format, unit := "cpuacct", "cpuacct.usage", "%d", time.Nanosecond
	if c.Unified {
		hierarchy, file, format, unit = "", "cpu.stat", "usage_usec %d", time.Microsecond
	}
	var n int64
	data, _ := os.ReadFile(filepath.Join(cgroupRoot, hierarchy, c.podDir(c.Parent(podUID)), file))
	_, _ = fmt.Sscanf(string(data), format, &n)
	return time.Duration(n) * unit
}
