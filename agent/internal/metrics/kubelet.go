package metrics

import (
	"cmp"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/runtime"
)

// These metrics have the names and labels of a kubelet and its cAdvisor. They are measured at scrape time.

// Container is a running container of this host with its resource usage.
type Container struct {
	Pod    *corev1.Pod
	Status corev1.ContainerStatus
	runtime.Usage
}

// resources returns the container's CPU request and its limits.
func (c Container) resources() (resource.Quantity, corev1.ResourceList) {
	for _, spec := range podspec.Containers(&c.Pod.Spec) {
		if spec.Name == c.Status.Name {
			return podspec.Resources(&c.Pod.Spec, &spec)
		}
	}
	return resource.Quantity{}, nil
}

// memoryLimit returns the container's limit in bytes, or 0 if it has none.
func (c Container) memoryLimit() int64 {
	_, limits := c.resources()
	return limits.Memory().Value()
}

// Interface is a network interface of a pod of this host.
type Interface struct {
	Pod *corev1.Pod
	runtime.Interface
}

// cadvisorFamilies are in /metrics/cadvisor.
var cadvisorFamilies = []family[Container]{
	cadvisorFamily("container_cpu_usage_seconds_total", "CPU time that a container has used.", prometheus.CounterValue, func(c Container) float64 { return c.CPUUsage.Seconds() }, "cpu"),
	cadvisorFamily("container_cpu_user_seconds_total", "CPU time that a container has used in user mode.", prometheus.CounterValue, func(c Container) float64 { return c.CPUUser.Seconds() }),
	cadvisorFamily("container_cpu_system_seconds_total", "CPU time that a container has used in the kernel.", prometheus.CounterValue, func(c Container) float64 { return c.CPUSystem.Seconds() }),
	cadvisorFamily("container_cpu_cfs_periods_total", "CFS periods in which a container with a CPU limit was runnable.", prometheus.CounterValue, func(c Container) float64 { return float64(c.CPUPeriods) }),
	cadvisorFamily("container_cpu_cfs_throttled_periods_total", "CFS periods in which a container was throttled.", prometheus.CounterValue, func(c Container) float64 { return float64(c.CPUThrottledPeriods) }),
	cadvisorFamily("container_cpu_cfs_throttled_seconds_total", "Time for which a container was throttled by its CPU limit.", prometheus.CounterValue, func(c Container) float64 { return c.CPUThrottled.Seconds() }),
	cadvisorFamily("container_memory_usage_bytes", "Memory usage of a container, including the page cache.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.MemoryUsage) }),
	cadvisorFamily("container_memory_working_set_bytes", "Memory usage of a container, excluding the inactive page cache.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.MemoryWorking) }),
	cadvisorFamily("container_memory_rss", "Anonymous memory of a container.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.MemoryAnonymous) }),
	cadvisorFamily("container_memory_cache", "Page cache of a container.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.MemoryCache) }),
	cadvisorFamily("container_memory_swap", "Swap usage of a container.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.MemorySwap) }),
	cadvisorFamily("container_processes", "Processes and threads of a container.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.Pids) }),
	cadvisorFamily("container_threads", "Threads of a container.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.Pids) }),
	cadvisorFamily("container_start_time_seconds", "Unix time at which a container started.", prometheus.GaugeValue, func(c Container) float64 { return startOf(c.Status) }),
	cadvisorFamily("container_last_seen", "Unix time at which a container was measured.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.At.Unix()) }),
	cadvisorFamily("container_oom_events_total", "Processes of a running container that were killed because memory ran out.", prometheus.CounterValue, func(c Container) float64 { return float64(c.OOMKills) }),
	cadvisorFamily("container_spec_cpu_period", "Period of a container's CPU quota, in microseconds.", prometheus.GaugeValue, func(Container) float64 { return podspec.CPUPeriod }),
	{"container_spec_cpu_quota", "CPU quota of a container that has a limit, in microseconds.", prometheus.GaugeValue, containerLabels, func(c Container, put func(float64, ...string)) {
		if _, limits := c.resources(); podspec.CPUQuota(limits) > 0 {
			put(float64(podspec.CPUQuota(limits)), c.labelValues()...)
		}
	}},
	cadvisorFamily("container_spec_cpu_shares", "CPU request of a container, in 1024ths of a core.", prometheus.GaugeValue, func(c Container) float64 {
		cpu, _ := c.resources()
		return float64(podspec.CPUShares(cpu))
	}),
	cadvisorFamily("container_spec_memory_limit_bytes", "Memory limit of a container; 0 if it has none.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.memoryLimit()) }),
	cadvisorFamily("container_spec_memory_swap_limit_bytes", "Limit of a container's memory and swap together; 0 if it has none.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.memoryLimit()) }),
	cadvisorFamily("container_spec_memory_reservation_limit_bytes", "Always 0, because no memory is reserved.", prometheus.GaugeValue, func(Container) float64 { return 0 }),
	diskFamily("container_fs_reads_bytes_total", "Bytes that a container has read from a disk.", func(d runtime.DiskUsage) uint64 { return d.ReadBytes }),
	diskFamily("container_fs_reads_total", "Disk reads by a container.", func(d runtime.DiskUsage) uint64 { return d.Reads }),
	diskFamily("container_fs_writes_bytes_total", "Bytes that a container has written to a disk.", func(d runtime.DiskUsage) uint64 { return d.WrittenBytes }),
	diskFamily("container_fs_writes_total", "Disk writes by a container.", func(d runtime.DiskUsage) uint64 { return d.Writes }),
}

func cadvisorFamily(name, help string, kind prometheus.ValueType, value func(Container) float64, total ...string) family[Container] {
	return family[Container]{name, help, kind, append(slices.Clone(containerLabels), total...), func(c Container, put func(float64, ...string)) {
		labels := c.labelValues()
		for range total {
			labels = append(labels, "total") // of all processors
		}
		put(value(c), labels...)
	}}
}

func diskFamily(name, help string, value func(runtime.DiskUsage) uint64) family[Container] {
	return family[Container]{name, help, prometheus.CounterValue, append(slices.Clone(containerLabels), "device"), func(c Container, put func(float64, ...string)) {
		for _, d := range c.Disks {
			put(float64(value(d)), append(c.labelValues(), d.Device)...)
		}
	}}
}

var containerLabels = []string{"namespace", "pod", "container", "id", "name", "image"}

func (c Container) labelValues() []string {
	id := pod.ContainerID(c.Status.ContainerID)
	return []string{c.Pod.Namespace, c.Pod.Name, c.Status.Name, "/pod" + string(c.Pod.UID) + "/" + id, id, c.Status.Image}
}

// interfaceFamilies are in /metrics/cadvisor, too.
var interfaceFamilies = []family[Interface]{
	interfaceFamily("container_network_receive_bytes_total", "Bytes that a pod has received.", func(i Interface) uint64 { return i.ReceivedBytes }),
	interfaceFamily("container_network_receive_packets_total", "Packets that a pod has received.", func(i Interface) uint64 { return i.ReceivedPackets }),
	interfaceFamily("container_network_receive_errors_total", "Receive errors of a pod.", func(i Interface) uint64 { return i.ReceivedErrors }),
	interfaceFamily("container_network_receive_packets_dropped_total", "Incoming packets of a pod that were dropped.", func(i Interface) uint64 { return i.ReceivedDropped }),
	interfaceFamily("container_network_transmit_bytes_total", "Bytes that a pod has sent.", func(i Interface) uint64 { return i.SentBytes }),
	interfaceFamily("container_network_transmit_packets_total", "Packets that a pod has sent.", func(i Interface) uint64 { return i.SentPackets }),
	interfaceFamily("container_network_transmit_errors_total", "Transmit errors of a pod.", func(i Interface) uint64 { return i.SentErrors }),
	interfaceFamily("container_network_transmit_packets_dropped_total", "Outgoing packets of a pod that were dropped.", func(i Interface) uint64 { return i.SentDropped }),
}

func interfaceFamily(name, help string, value func(Interface) uint64) family[Interface] {
	return family[Interface]{name, help, prometheus.CounterValue, []string{"namespace", "pod", "id", "name", "image", "interface"}, func(i Interface, put func(float64, ...string)) {
		// Queries select these series by the name and image of the kubelet's pause container. Here the first container provides the image.
		put(float64(value(i)), i.Pod.Namespace, i.Pod.Name, "/pod"+string(i.Pod.UID), string(i.Pod.UID), i.Pod.Spec.Containers[0].Image, i.Name)
	}}
}

func startOf(c corev1.ContainerStatus) float64 {
	if c.State.Running == nil {
		return 0
	}
	return float64(c.State.Running.StartedAt.Unix())
}

// resourceFamilies are in /metrics/resource.
var resourceFamilies = []family[Container]{
	resourceFamily("container_cpu_usage_seconds_total", "CPU time that a container has used.", prometheus.CounterValue, func(c Container) float64 { return c.CPUUsage.Seconds() }),
	resourceFamily("container_memory_working_set_bytes", "Memory usage of a container, excluding the inactive page cache.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.MemoryWorking) }),
	resourceFamily("container_swap_usage_bytes", "Swap usage of a container.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.MemorySwap) }),
	resourceFamily("container_start_time_seconds", "Unix time at which a container started.", prometheus.GaugeValue, func(c Container) float64 { return startOf(c.Status) }),
}

func resourceFamily(name, help string, kind prometheus.ValueType, value func(Container) float64) family[Container] {
	return family[Container]{name, help, kind, []string{"namespace", "pod", "container"}, func(c Container, put func(float64, ...string)) {
		put(value(c), c.Pod.Namespace, c.Pod.Name, c.Status.Name)
	}}
}

// podUsageFamilies are in /metrics/resource, too. They are read from the sums of byPod.
var podUsageFamilies = []family[Container]{
	{"pod_cpu_usage_seconds_total", "CPU time that a pod has used.", prometheus.CounterValue, []string{"namespace", "pod"}, func(c Container, put func(float64, ...string)) {
		put(c.CPUUsage.Seconds(), c.Pod.Namespace, c.Pod.Name)
	}},
	{"pod_memory_working_set_bytes", "Memory usage of a pod's containers, excluding the inactive page cache.", prometheus.GaugeValue, []string{"namespace", "pod"}, func(c Container, put func(float64, ...string)) {
		put(float64(c.MemoryWorking), c.Pod.Namespace, c.Pod.Name)
	}},
	{"pod_swap_usage_bytes", "Swap usage of a pod's containers.", prometheus.GaugeValue, []string{"namespace", "pod"}, func(c Container, put func(float64, ...string)) {
		put(float64(c.MemorySwap), c.Pod.Namespace, c.Pod.Name)
	}},
}

// byPod sums the CPU time and the memory of each pod's containers, which must be adjacent.
func byPod(containers []Container) (sums []Container) {
	for _, c := range containers {
		if len(sums) == 0 || sums[len(sums)-1].Pod != c.Pod {
			sums = append(sums, Container{Pod: c.Pod, Usage: runtime.Usage{PodCPUUsage: c.PodCPUUsage}})
		}
		sum := &sums[len(sums)-1]
		sum.CPUUsage += c.CPUUsage
		sum.MemoryUsage += c.MemoryUsage
		sum.MemoryWorking += c.MemoryWorking
		sum.MemoryAnonymous += c.MemoryAnonymous
		sum.MemorySwap += c.MemorySwap
		sum.PageFaults += c.PageFaults
		sum.MajorPageFaults += c.MajorPageFaults
	}
	for i := range sums {
		sums[i].CPUUsage = max(sums[i].CPUUsage, sums[i].PodCPUUsage)
	}
	return sums
}

// machineFamilies are in /metrics/cadvisor.
var machineFamilies = []family[hostinfo.Machine]{
	machineFamily("machine_cpu_cores", "Logical processors of this host.", func(m hostinfo.Machine) int { return m.Processors }),
	machineFamily("machine_cpu_physical_cores", "Physical cores of this host.", func(m hostinfo.Machine) int { return m.Cores }),
	machineFamily("machine_cpu_sockets", "Processor sockets of this host.", func(m hostinfo.Machine) int { return m.Sockets }),
	machineFamily("machine_memory_bytes", "Memory of this host.", func(m hostinfo.Machine) uint64 { return m.Memory }),
	machineFamily("machine_swap_bytes", "Swap space of this host.", func(m hostinfo.Machine) uint64 { return m.Swap }),
	{"machine_scrape_error", "Whether the hardware could not be read.", prometheus.GaugeValue, nil, func(m hostinfo.Machine, put func(float64, ...string)) {
		put(boolValue(m.Processors == 0 || m.Memory == 0))
	}},
}

func machineFamily[N int | uint64](name, help string, value func(hostinfo.Machine) N) family[hostinfo.Machine] {
	return family[hostinfo.Machine]{name, help, prometheus.GaugeValue, []string{"boot_id", "machine_id", "system_uuid"}, func(m hostinfo.Machine, put func(float64, ...string)) {
		put(float64(value(m)), m.BootID, m.MachineID, cmp.Or(m.SystemUUID, m.MachineID))
	}}
}

// kubeletStats holds the host-level values of /metrics/resource.
type kubeletStats struct {
	node       string
	pods       int
	containers int
	host       hostinfo.Used
	failed     bool
	evictions  uint64
	expiry     time.Duration
}

var kubeletFamilies = []family[kubeletStats]{
	{"kubelet_node_name", "The name of this host; always 1.", prometheus.GaugeValue, []string{"node"}, func(k kubeletStats, put func(float64, ...string)) { put(1, k.node) }},
	{"kubelet_running_pods", "Running pods on this host.", prometheus.GaugeValue, nil, func(k kubeletStats, put func(float64, ...string)) { put(float64(k.pods)) }},
	{"kubelet_running_containers", "Running containers on this host.", prometheus.GaugeValue, []string{"container_state"}, func(k kubeletStats, put func(float64, ...string)) { put(float64(k.containers), "running") }},
	{"node_cpu_usage_seconds_total", "CPU time that this host has used.", prometheus.CounterValue, nil, func(k kubeletStats, put func(float64, ...string)) { put(k.host.CPU.Seconds()) }},
	{"node_memory_working_set_bytes", "Memory usage of this host, excluding the inactive page cache.", prometheus.GaugeValue, nil, func(k kubeletStats, put func(float64, ...string)) { put(float64(k.host.Memory)) }},
	{"kubelet_evictions", "Pods that were evicted on this host.", prometheus.CounterValue, []string{"eviction_signal"}, func(k kubeletStats, put func(float64, ...string)) { put(float64(k.evictions), "ephemeral-storage") }},
	{"kubelet_certificate_manager_client_ttl_seconds", "Time until this host's certificate expires.", prometheus.GaugeValue, nil, func(k kubeletStats, put func(float64, ...string)) { put(k.expiry.Seconds()) }},
	{"resource_scrape_error", "Whether a measurement failed.", prometheus.GaugeValue, nil, func(k kubeletStats, put func(float64, ...string)) { put(boolValue(k.failed)) }},
}
