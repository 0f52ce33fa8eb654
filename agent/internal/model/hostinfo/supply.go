package hostinfo

import (
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
	"k8s.io/utils/ptr"
)

// Supply is the total amount of a resource, and the free part of it. It is unknown if Total is 0.
type Supply struct{ Total, Free int64 }

// Supplies is one measurement of the host: bytes of memory, process ids, and bytes and inodes of two file systems. These are, in the
// kubelet's terms, the nodefs with picket's data and the imagefs with containerd's snapshots.
type Supplies struct {
	Memory, Nodefs, NodefsInodes, Imagefs, ImagefsInodes, PIDs Supply
}

// Measure measures the host. imagefs is the directory of containerd's snapshots, "" when it is not known.
func Measure(nodefs, imagefs string) Supplies {
	s := Supplies{Memory: memorySupply("/proc"), PIDs: pidSupply("/proc")}
	s.Nodefs, s.NodefsInodes = diskSupply(nodefs)
	if imagefs != "" {
		s.Imagefs, s.ImagefsInodes = diskSupply(imagefs)
	}
	return s
}

// memorySupply returns the kubelet's memory.available: all memory except the working set.
func memorySupply(proc string) Supply {
	fs, err := procfs.NewFS(proc)
	if err != nil {
		return Supply{}
	}
	m, err := fs.Meminfo()
	if err != nil {
		return Supply{}
	}
	total, _, working := memoryUsage(m)
	return Supply{Total: int64(total), Free: int64(total - working)}
}

// memoryUsage returns what a kubelet reads from the root cgroup. The usage is anonymous memory and the page cache, without the kernel's
// own memory. The working set leaves out the cache that was not used lately.
func memoryUsage(m procfs.Meminfo) (total, usage, working uint64) {
	for _, n := range []*uint64{m.AnonPagesBytes, m.CachedBytes, m.BuffersBytes, m.SwapCachedBytes} {
		usage += ptr.Deref(n, 0)
	}
	total = ptr.Deref(m.MemTotalBytes, 0)
	usage = min(usage, total)
	return total, usage, usage - min(usage, ptr.Deref(m.InactiveFileBytes, 0))
}

// pidSupply counts threads against the lower of the kernel's two limits.
func pidSupply(proc string) Supply {
	most := int64(0)
	for _, limit := range []string{"pid_max", "threads-max"} {
		n, err := strconv.ParseInt(firstLine(proc+"/sys/kernel/"+limit), 10, 64)
		if err == nil && (most == 0 || n < most) {
			most = n
		}
	}
	// "0.50 0.40 0.30 2/345 6789": two of 345 threads run.
	fields := strings.Fields(firstLine(proc + "/loadavg"))
	if len(fields) < 4 {
		return Supply{}
	}
	_, total, _ := strings.Cut(fields[3], "/")
	used, err := strconv.ParseInt(total, 10, 64)
	if err != nil {
		return Supply{}
	}
	return Supply{Total: most, Free: max(most-used, 0)}
}

// diskSupply returns the size and the inodes of a file system. Only the space that users other than root can use counts as free. Some
// file systems have no fixed number of inodes.
func diskSupply(dir string) (size, inodes Supply) {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil {
		return Supply{}, Supply{}
	}
	return Supply{int64(fs.Blocks) * fs.Bsize, int64(fs.Bavail) * fs.Bsize}, Supply{int64(fs.Files), int64(fs.Ffree)}
}
