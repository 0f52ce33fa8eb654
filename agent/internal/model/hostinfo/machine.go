package hostinfo

import (
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

// Machine describes the hardware as cAdvisor does.
type Machine struct {
	corev1.NodeSystemInfo
	Processors, Cores, Sockets int
	Memory, Swap               uint64 // bytes
}

// ReadMachine reads the hardware of this host. The processors are counted only once.
func ReadMachine() Machine {
	m := countProcessors()
	var info unix.Sysinfo_t
	_ = unix.Sysinfo(&info) // it fails only for an invalid pointer
	m.Memory, m.Swap = uint64(memorySupply("/proc").Total), info.Totalswap*uint64(info.Unit)
	return m
}

var countProcessors = sync.OnceValue(func() Machine {
	online, _ := filepath.Glob("/sys/devices/system/cpu/cpu[0-9]*/topology") // the pattern is well-formed
	cores, sockets := map[string]bool{}, map[string]bool{}
	for _, dir := range online {
		cores[firstLine(dir+"/thread_siblings_list")], sockets[firstLine(dir+"/physical_package_id")] = true, true
	}
	return Machine{NodeSystemInfo: System(), Processors: len(online), Cores: len(cores), Sockets: len(sockets)}
})

// ProcessStats returns the host's limit for processes, and their number.
func ProcessStats(at metav1.Time) *stats.RlimitStats {
	s := pidSupply("/proc")
	return &stats.RlimitStats{Time: at, MaxPID: &s.Total, NumOfRunningProcesses: new(s.Total - s.Free)}
}
