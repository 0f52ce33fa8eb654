package metrics

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/internal/protocol/containertext"
	"github.com/picketd/picket/internal/sys/chans"
)

// sampleInterval separates the two samples of a CPU rate, if there is no recent sample.
const sampleInterval = 600 * time.Millisecond

// NewKubeletHandler returns the content of the kubelet's read API. It passes the paths that it does not have to the metrics server's
// handler, so the caller must restrict the paths. dataDir selects the node's file system.
func NewKubeletHandler(k Kubernetes, dataDir string, metricsServer http.Handler) http.Handler {
	s := &summarizer{Kubernetes: k, dataDir: dataDir}
	s.meter = hostinfo.NewMeter(s.sample)
	mux := http.NewServeMux()
	mux.Handle("/", metricsServer)
	mux.HandleFunc("GET /pods", func(w http.ResponseWriter, _ *http.Request) {
		list := corev1.PodList{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "PodList"}, Items: []corev1.Pod{}}
		for _, p := range k.Pods() {
			list.Items = append(list.Items, *containertext.PodWithout(p)) // the caller may lack the right to read logs
		}
		writeJSON(w, &list)
	})
	mux.HandleFunc("GET /stats/summary", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), measureTimeout)
		defer cancel()
		summary, err := s.summary(ctx)
		if err != nil {
			http.Error(w, "cannot measure the host and its pods: "+err.Error(), http.StatusServiceUnavailable)
			return
		}
		writeJSON(w, summary)
	})
	return mux
}

func writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v) // the client may be gone
}

// summarizer computes /stats/summary. It omits the values that picket does not measure.
type summarizer struct {
	Kubernetes
	dataDir string
	meter   *hostinfo.Meter // by container ID; "" is the host
	// containers is the meter's last sample. Reading it is most of the cost of a summary.
	containers atomic.Pointer[[]Container]
}

func (s *summarizer) sample(ctx context.Context) (map[string]hostinfo.Used, error) {
	host, err := s.Host()
	if err != nil {
		return nil, err
	}
	used := map[string]hostinfo.Used{"": host}
	containers, err := s.Containers(ctx)
	if err != nil {
		return nil, err
	}
	s.containers.Store(&containers)
	for _, c := range containers {
		used[c.Status.ContainerID] = hostinfo.Used{At: c.At, CPU: c.CPUUsage}
	}
	return used, nil
}

func (s *summarizer) rates(ctx context.Context) (map[string]corev1.ResourceList, error) {
	for {
		if rates, window, err := s.meter.Measure(ctx, time.Now()); err != nil || window > 0 {
			return rates, err
		}
		if !chans.Sleep(ctx, sampleInterval) {
			return nil, ctx.Err()
		}
	}
}

func (s *summarizer) summary(ctx context.Context) (*stats.Summary, error) {
	rates, err := s.rates(ctx)
	if err != nil {
		return nil, err
	}
	host, err := s.Host()
	if err != nil {
		return nil, err
	}
	containers, pods, interfaces := *s.containers.Load(), s.Pods(), s.Interfaces()
	summary := &stats.Summary{Node: s.nodeStats(host, rates[""], pods), Pods: []stats.PodStats{}}
	for _, p := range pods {
		own := slices.DeleteFunc(slices.Clone(containers), func(c Container) bool { return c.Pod.UID != p.UID })
		if len(own) > 0 {
			pod := podStats(p, own, rates)
			pod.Network = networkStats(p, interfaces, pod.CPU.Time)
			if p.Spec.HostNetwork {
				pod.Network = summary.Node.Network
			}
			summary.Pods = append(summary.Pods, pod)
		}
	}
	if s.Storage != nil {
		s.Storage(ctx).addTo(summary)
	}
	return summary, nil
}

// nodeStats takes the host's address from its pods. The caller is one of them.
func (s *summarizer) nodeStats(host hostinfo.Used, rate corev1.ResourceList, pods []*corev1.Pod) stats.NodeStats {
	at, address := metav1.NewTime(host.At), ""
	for _, p := range pods {
		address = cmp.Or(address, p.Status.HostIP)
	}
	return stats.NodeStats{
		NodeName: s.Node, StartTime: metav1.NewTime(hostinfo.BootTime()), CPU: cpuStats(at, host.CPU, rate),
		Memory: hostinfo.MemoryStats("/proc", at), Fs: hostinfo.FsStats(s.dataDir, at), Network: hostinfo.NetworkStats(address, at),
		Rlimit: hostinfo.ProcessStats(at),
	}
}

// podStats sums the running containers of a pod. There must be at least one.
func podStats(p *corev1.Pod, containers []Container, rates map[string]corev1.ResourceList) stats.PodStats {
	pod := stats.PodStats{
		PodRef: stats.PodReference{Namespace: p.Namespace, Name: p.Name, UID: string(p.UID)}, StartTime: ptr.Deref(p.Status.StartTime, p.CreationTimestamp),
	}
	sum := byPod(containers)[0]
	var cores resource.Quantity
	var podLimit int64
	allLimited := true
	for _, c := range containers {
		at, rate, limit := metav1.NewTime(c.At), rates[c.Status.ContainerID], c.memoryLimit()
		podLimit, allLimited = podLimit+limit, allLimited && limit > 0
		pod.Containers = append(pod.Containers, stats.ContainerStats{
			Name: c.Status.Name, StartTime: metav1.Unix(int64(startOf(c.Status)), 0), CPU: cpuStats(at, c.CPUUsage, rate), Memory: memoryStats(at, c, limit),
		})
		cores.Add(*rate.Cpu())
	}
	if !allLimited {
		podLimit = 0
	}
	at := metav1.NewTime(containers[0].At)
	pod.CPU, pod.Memory = cpuStats(at, sum.CPUUsage, corev1.ResourceList{corev1.ResourceCPU: cores}), memoryStats(at, sum, podLimit)
	return pod
}

// cpuStats omits the rate of a container that has started since the last sample.
func cpuStats(at metav1.Time, total time.Duration, rate corev1.ResourceList) *stats.CPUStats {
	cpu := &stats.CPUStats{Time: at, UsageCoreNanoSeconds: new(uint64(total))}
	if cores, ok := rate[corev1.ResourceCPU]; ok {
		cpu.UsageNanoCores = new(uint64(cores.ScaledValue(resource.Nano)))
	}
	return cpu
}

// memoryStats omits the available memory if there is no limit, as the kubelet does.
func memoryStats(at metav1.Time, c Container, limit int64) *stats.MemoryStats {
	memory := &stats.MemoryStats{
		Time: at, UsageBytes: &c.MemoryUsage, WorkingSetBytes: &c.MemoryWorking, RSSBytes: &c.MemoryAnonymous,
		PageFaults: &c.PageFaults, MajorPageFaults: &c.MajorPageFaults,
	}
	if limit > 0 {
		memory.AvailableBytes = new(uint64(max(limit-int64(c.MemoryWorking), 0)))
	}
	return memory
}

// networkStats returns nil for a pod without an interface of its own. The default interface is eth0, or else the first.
func networkStats(p *corev1.Pod, interfaces []Interface, at metav1.Time) (network *stats.NetworkStats) {
	for _, i := range interfaces {
		if i.Pod.UID != p.UID {
			continue
		}
		counters := stats.InterfaceStats{Name: i.Name, RxBytes: &i.ReceivedBytes, RxErrors: &i.ReceivedErrors, TxBytes: &i.SentBytes, TxErrors: &i.SentErrors}
		if network == nil {
			network = &stats.NetworkStats{Time: at, InterfaceStats: counters}
		} else if i.Name == "eth0" {
			network.InterfaceStats = counters
		}
		network.Interfaces = append(network.Interfaces, counters)
	}
	return network
}
