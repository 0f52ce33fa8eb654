package metrics

import (
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/runtime"
)

// These metrics have the names and labels of a kubelet and its cAdvisor. They are measured at scrape time.

// Container is a running container of this host with its resource usage.
type Container struct {
	Pod    *corev1.Pod
	Status corev1.ContainerStatus
	runtime.Usage
}

// Interface is a network interface of a pod of this host.
type Interface struct {
	Pod *corev1.Pod
	runtime.Interface
}

// cadvisorFamilies are in /metrics/cadvisor.
var cadvisorFamilies = []family[Container]{
	cadvisorFamily("container_cpu_usage_seconds_total", "CPU time that a container has used.", prometheus.CounterValue, func(c Container) float64 { return c.CPUUsage.Seconds() }, "cpu"),
	cadvisorFamily("container_cpu_cfs_periods_total", "CFS periods in which a container with a CPU limit was runnable.", prometheus.CounterValue, func(c Container) float64 { return float64(c.CPUPeriods) }),
	cadvisorFamily("container_cpu_cfs_throttled_periods_total", "CFS periods in which a container was throttled.", prometheus.CounterValue, func(c Container) float64 { return float64(c.CPUThrottledPeriods) }),
	cadvisorFamily("container_cpu_cfs_throttled_seconds_total", "Time for which a container was throttled by its CPU limit.", prometheus.CounterValue, func(c Container) float64 { return c.CPUThrottled.Seconds() }),
	cadvisorFamily("container_memory_usage_bytes", "Memory usage of a container, including the page cache.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.MemoryUsage) }),
	cadvisorFamily("container_memory_working_set_bytes", "Memory usage of a container, excluding the inactive page cache.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.MemoryWorking) }),
	cadvisorFamily("container_memory_rss", "Anonymous memory of a container.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.MemoryAnonymous) }),
	cadvisorFamily("container_memory_cache", "Page cache of a container.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.MemoryCache) }),
	cadvisorFamily("container_memory_swap", "Swap usage of a container.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.MemorySwap) }),
	cadvisorFamily("container_processes", "Processes and threads of a container.", prometheus.GaugeValue, func(c Container) float64 { return float64(c.Pids) }),
	cadvisorFamily("container_start_time_seconds", "Unix time at which a container started.", prometheus.GaugeValue, func(c Container) float64 { return startOf(c.Status) }),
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
	return family[Interface]{name, help, prometheus.CounterValue, []string{"namespace", "pod", "id", "interface"}, func(i Interface, put func(float64, ...string)) {
		put(float64(value(i)), i.Pod.Namespace, i.Pod.Name, "/pod"+string(i.Pod.UID), i.Name)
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
	resourceFamily("container_start_time_seconds", "Unix time at which a container started.", prometheus.GaugeValue, func(c Container) float64 { return startOf(c.Status) }),
}

func resourceFamily(name, help string, kind prometheus.ValueType, value func(Container) float64) family[Container] {
	return family[Container]{name, help, kind, []string{"namespace", "pod", "container"}, func(c Container, put func(float64, ...string)) {
		put(value(c), c.Pod.Namespace, c.Pod.Name, c.Status.Name)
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
