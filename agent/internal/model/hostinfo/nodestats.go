package hostinfo

import (
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

// These functions measure the host for the kubelet's /stats/summary. They omit what they cannot read.

// MemoryStats returns the host's memory. Usage includes the page cache, and RSS is the anonymous memory.
func MemoryStats(proc string, at metav1.Time) *stats.MemoryStats {
	fs, err := procfs.NewFS(proc)
	if err != nil {
		return nil
	}
	m, err := fs.Meminfo()
	if err != nil {
		return nil
	}
	total, usage, working := memoryUsage(m)
	memory := &stats.MemoryStats{Time: at, UsageBytes: &usage, WorkingSetBytes: &working, AvailableBytes: new(total - working), RSSBytes: m.AnonPagesBytes}
	vmstat, _ := os.ReadFile(proc + "/vmstat")
	for line := range strings.Lines(string(vmstat)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch n, err := strconv.ParseUint(value, 10, 64); {
		case err != nil:
		case name == "pgfault":
			memory.PageFaults = &n
		case name == "pgmajfault":
			memory.MajorPageFaults = &n
		}
	}
	return memory
}

// FsStats returns the file system of a directory. Blocks that are reserved for root are neither used nor available.
func FsStats(dir string, at metav1.Time) *stats.FsStats {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil {
		return nil
	}
	block := uint64(fs.Bsize)
	return &stats.FsStats{
		Time: at, CapacityBytes: new(fs.Blocks * block), AvailableBytes: new(fs.Bavail * block), UsedBytes: new((fs.Blocks - fs.Bfree) * block),
		Inodes: &fs.Files, InodesFree: &fs.Ffree, InodesUsed: new(fs.Files - fs.Ffree),
	}
}

// NetworkStats returns the host's interfaces, without loopback and those of pods. The default interface is the one with the address.
func NetworkStats(address string, at metav1.Time) *stats.NetworkStats {
	fs, err := procfs.NewFS("/proc/thread-self") // the main thread may be in the namespace of a pod
	if err != nil {
		return nil
	}
	devices, err := fs.NetDev()
	if err != nil {
		return nil
	}
	network, main := &stats.NetworkStats{Time: at}, interfaceOf(address)
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		d := devices[name]
		counters := stats.InterfaceStats{Name: name, RxBytes: &d.RxBytes, RxErrors: &d.RxErrors, TxBytes: &d.TxBytes, TxErrors: &d.TxErrors}
		if name == main {
			network.InterfaceStats = counters
		} else if name == "lo" || strings.HasPrefix(name, "veth") {
			continue
		}
		network.Interfaces = append(network.Interfaces, counters)
	}
	return network
}
