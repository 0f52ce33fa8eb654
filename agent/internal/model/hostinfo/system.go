// Package hostinfo reads the machine's identity, capacity and resource usage from the kernel and /etc. It does not depend on pods.
package hostinfo

import (
	"os"
	goruntime "runtime"
	"strings"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// podCapacity is the kubelet's default. It does not limit DaemonSets.
const podCapacity = 110

// System returns the machine's NodeSystemInfo, without the versions of containerd and picketd. The values do not change while the agent
// runs. A value that cannot be read stays empty, because it is only informational.
func System() corev1.NodeSystemInfo {
	s := corev1.NodeSystemInfo{
		OperatingSystem: goruntime.GOOS, Architecture: goruntime.GOARCH, OSImage: osReleaseName("/etc/os-release"),
		MachineID: firstLine("/etc/machine-id"), BootID: firstLine("/proc/sys/kernel/random/boot_id"), SystemUUID: firstLine("/sys/class/dmi/id/product_uuid"),
	}
	var uts unix.Utsname
	if unix.Uname(&uts) == nil {
		s.KernelVersion = unix.ByteSliceToString(uts.Release[:])
	}
	return s
}

// Capacity returns a Node's capacity. dir is on the disk that counts as ephemeral storage.
func Capacity(dir string) corev1.ResourceList {
	capacity := corev1.ResourceList{
		corev1.ResourceCPU:    *resource.NewQuantity(int64(goruntime.NumCPU()), resource.DecimalSI),
		corev1.ResourceMemory: *resource.NewQuantity(memorySupply("/proc").Total, resource.BinarySI),
		corev1.ResourcePods:   *resource.NewQuantity(podCapacity, resource.DecimalSI),
	}
	if disk, _ := diskSupply(dir); disk.Total > 0 {
		capacity[corev1.ResourceEphemeralStorage] = *resource.NewQuantity(disk.Total, resource.BinarySI)
	}
	return capacity
}

// Hostname returns the kernel's hostname, which pods with hostNetwork see.
func Hostname() string {
	name, err := os.Hostname()
	if err != nil {
		return "localhost"
	}
	return name
}

func firstLine(path string) string {
	b, _ := os.ReadFile(path) // empty if unreadable
	line, _, _ := strings.Cut(string(b), "\n")
	return strings.TrimSpace(line)
}

func osReleaseName(path string) string {
	b, _ := os.ReadFile(path) // empty if unreadable
	for line := range strings.Lines(string(b)) {
		if v, ok := strings.CutPrefix(strings.TrimSpace(line), "PRETTY_NAME="); ok {
			return strings.Trim(v, `"'`)
		}
	}
	return ""
}
