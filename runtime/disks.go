package runtime

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/containerd/cgroups/v3/cgroup1/stats"
	stats2 "github.com/containerd/cgroups/v3/cgroup2/stats"
)

// disksOf converts the disk metrics of cgroup v1 or v2.
func disksOf(figures any) (list []DiskUsage) {
	switch f := figures.(type) {
	case *stats.Metrics:
		for _, e := range f.GetBlkio().GetIoServiceBytesRecursive() {
			addBlkioEntry(&list, e, func(d *DiskUsage) (read, written *uint64) { return &d.ReadBytes, &d.WrittenBytes })
		}
		for _, e := range f.GetBlkio().GetIoServicedRecursive() {
			addBlkioEntry(&list, e, func(d *DiskUsage) (read, written *uint64) { return &d.Reads, &d.Writes })
		}
	case *stats2.Metrics:
		for _, e := range f.GetIo().GetUsage() {
			list = append(list, DiskUsage{deviceName(e.Major, e.Minor), e.Rbytes, e.Wbytes, e.Rios, e.Wios})
		}
	}
	return list
}

// addBlkioEntry adds an entry of cgroup v1, which has one number for each device and operation.
func addBlkioEntry(list *[]DiskUsage, e *stats.BlkIOEntry, of func(*DiskUsage) (read, written *uint64)) {
	device := e.Device
	if device == "" {
		device = deviceName(e.Major, e.Minor)
	}
	i := 0
	for i < len(*list) && (*list)[i].Device != device {
		i++
	}
	if i == len(*list) {
		*list = append(*list, DiskUsage{Device: device})
	}
	read, written := of(&(*list)[i])
	switch e.Op {
	case "Read":
		*read += e.Value
	case "Write":
		*written += e.Value
	}
}

// deviceName returns the path of a block device; only its numbers if the kernel has no name for it.
func deviceName(major, minor uint64) string {
	numbers := fmt.Sprint(major, ":", minor)
	link, err := os.Readlink("/sys/dev/block/" + numbers)
	if err != nil {
		return numbers
	}
	return "/dev/" + filepath.Base(link)
}
