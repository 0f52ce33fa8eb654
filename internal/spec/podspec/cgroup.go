package podspec

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// CPUPeriod is the period of a CPU quota in microseconds.
const CPUPeriod = 100_000

// CPUShares converts a CPU request to shares of cgroup v1, within the kernel's range.
func CPUShares(request resource.Quantity) uint64 {
	return uint64(min(max(request.MilliValue()*1024/1000, 2), 262144))
}

// CPUQuota converts a CPU limit to microseconds per CPUPeriod, at least the kernel's minimum; 0 if there is no limit.
func CPUQuota(limits corev1.ResourceList) int64 {
	if milli := limits.Cpu().MilliValue(); milli > 0 {
		return max(milli*CPUPeriod/1000, 1000)
	}
	return 0
}

// Limits returns a copy of a container's limits. A container without a CPU or memory limit has that of its pod.
func Limits(spec *corev1.PodSpec, c *corev1.Container) corev1.ResourceList {
	limits := corev1.ResourceList{}
	maps.Copy(limits, c.Resources.Limits)
	if spec.Resources == nil {
		return limits
	}
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
		if q, ok := spec.Resources.Limits[name]; ok && limits.Name(name, "").IsZero() {
			limits[name] = q
		}
	}
	return limits
}

// Resources returns the CPU request and the limits of a container's cgroup.
func Resources(spec *corev1.PodSpec, c *corev1.Container) (cpu resource.Quantity, limits corev1.ResourceList) {
	limits = Limits(spec, c)
	if cpu, ok := c.Resources.Requests[corev1.ResourceCPU]; ok {
		return cpu, limits
	}
	return limits[corev1.ResourceCPU], limits
}
