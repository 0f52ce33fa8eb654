package metrics

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/runtime"
)

// TestKubelet pins names, labels and units to cAdvisor's and the kubelet's.
func TestKubelet(t *testing.T) {
	s := newTestHost()
	limits := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("500m"), corev1.ResourceMemory: resource.MustParse("1Ki")}
	s.Pods[0].Spec.Containers = []corev1.Container{{Name: "d", Image: "busybox:1", Resources: corev1.ResourceRequirements{Limits: limits}}}
	c := Container{
		Pod: s.Pods[0],
		Status: corev1.ContainerStatus{
			Name: "d", Image: "busybox:1", ContainerID: "containerd://abc",
			State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.Unix(1700000000, 0)}},
		},
		Usage: runtime.Usage{
			Stats: runtime.Stats{
				CPUUsage: 1500 * time.Millisecond, MemoryUsage: 100, MemoryWorking: 60, MemoryAnonymous: 30, MemoryCache: 50, MemorySwap: 20, Pids: 7,
				CPUPeriods: 9, CPUThrottledPeriods: 2, CPUThrottled: 4 * time.Second,
				At: time.Unix(8, 0), OOMKills: 3, CPUUser: time.Second, CPUSystem: time.Second / 2,
			},
			PodCPUUsage: 5 * time.Second,
			Disks:       []runtime.DiskUsage{{Device: "/dev/vda", ReadBytes: 4096, WrittenBytes: 8192, Reads: 1, Writes: 2}},
		},
	}
	eth0 := runtime.Interface{
		Name: "eth0", ReceivedBytes: 11, ReceivedPackets: 12, ReceivedErrors: 13, ReceivedDropped: 14, SentBytes: 21, SentPackets: 22, SentErrors: 23, SentDropped: 24,
	}
	mux := newHealthMux(Content{Kubernetes: Kubernetes{
		Node: "host-01",
		Host: func() (hostinfo.Used, error) {
			return hostinfo.Used{CPU: time.Minute, Memory: 4096}, nil
		},
		Containers: func(context.Context) ([]Container, error) {
			return []Container{c}, errors.New("another one was not measured")
		},
		Interfaces: func() []Interface { return []Interface{{s.Pods[0], eth0}} },
		Pods:       func() []*corev1.Pod { return s.Pods },
		Evictions:  func() uint64 { return 3 },
		Expiry:     func() time.Duration { return time.Hour },
	}})
	of := func(path string) string { return ask(mux, http.MethodGet, path, "192.0.2.1:1234").Body.String() }
	labels := `container="d",id="/podpod-uid/abc",image="busybox:1",name="abc",namespace="default",pod="web-abcde"`
	disk := strings.Replace(labels, `"d",id`, `"d",device="/dev/vda",id`, 1)
	want := strings.NewReplacer("LABELS", labels, "DISK", disk, "POD", `id="/podpod-uid",image="busybox:1",interface="eth0",name="pod-uid",namespace="default",pod="web-abcde"`).Replace(`container_cpu_cfs_periods_total{LABELS} 9
container_cpu_cfs_throttled_periods_total{LABELS} 2
container_cpu_cfs_throttled_seconds_total{LABELS} 4
container_cpu_system_seconds_total{LABELS} 0.5
container_cpu_usage_seconds_total{container="d",cpu="total",id="/podpod-uid/abc",image="busybox:1",name="abc",namespace="default",pod="web-abcde"} 1.5
container_cpu_user_seconds_total{LABELS} 1
container_fs_reads_bytes_total{DISK} 4096
container_fs_reads_total{DISK} 1
container_fs_writes_bytes_total{DISK} 8192
container_fs_writes_total{DISK} 2
container_last_seen{LABELS} 8
container_memory_cache{LABELS} 50
container_memory_rss{LABELS} 30
container_memory_swap{LABELS} 20
container_memory_usage_bytes{LABELS} 100
container_memory_working_set_bytes{LABELS} 60
container_network_receive_bytes_total{POD} 11
container_network_receive_errors_total{POD} 13
container_network_receive_packets_dropped_total{POD} 14
container_network_receive_packets_total{POD} 12
container_network_transmit_bytes_total{POD} 21
container_network_transmit_errors_total{POD} 23
container_network_transmit_packets_dropped_total{POD} 24
container_network_transmit_packets_total{POD} 22
container_oom_events_total{LABELS} 3
container_processes{LABELS} 7
container_spec_cpu_period{LABELS} 100000
container_spec_cpu_quota{LABELS} 50000
container_spec_cpu_shares{LABELS} 512
container_spec_memory_limit_bytes{LABELS} 1024
container_spec_memory_reservation_limit_bytes{LABELS} 0
container_spec_memory_swap_limit_bytes{LABELS} 1024
container_start_time_seconds{LABELS} 1.7e+09
container_threads{LABELS} 7
`)
	expectSeries(t, of("/metrics/cadvisor"), "container_", want)
	expectSeries(t, of("/metrics/cadvisor"), "machine_scrape_error", "machine_scrape_error 0\n")
	want = `container_cpu_usage_seconds_total{container="d",namespace="default",pod="web-abcde"} 1.5
container_memory_working_set_bytes{container="d",namespace="default",pod="web-abcde"} 60
container_start_time_seconds{container="d",namespace="default",pod="web-abcde"} 1.7e+09
container_swap_usage_bytes{container="d",namespace="default",pod="web-abcde"} 20
kubelet_certificate_manager_client_ttl_seconds 3600
kubelet_evictions{eviction_signal="ephemeral-storage"} 3
kubelet_node_name{node="host-01"} 1
kubelet_running_containers{container_state="running"} 1
kubelet_running_pods 1
node_cpu_usage_seconds_total 60
node_memory_working_set_bytes 4096
pod_cpu_usage_seconds_total{namespace="default",pod="web-abcde"} 5
pod_memory_working_set_bytes{namespace="default",pod="web-abcde"} 60
pod_swap_usage_bytes{namespace="default",pod="web-abcde"} 20
resource_scrape_error 1
`
	expectSeries(t, of("/metrics/resource"), "", want)
}
