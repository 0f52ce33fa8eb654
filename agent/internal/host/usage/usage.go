// Package usage measures the resource usage of this host and its pods, for kubectl top and for metrics. It runs outside the agent's loop.
package usage

import (
	"context"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/metrics"
	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/runtime"
)

// Meter measures this host and its pods.
type Meter struct {
	env        *core.Env
	runtime    core.ContainerRuntime
	host, pods *hostinfo.Meter
}

// NewMeter returns a Meter that has not measured anything yet.
func NewMeter(env *core.Env, r core.ContainerRuntime) *Meter {
	u := &Meter{env: env, runtime: r}
	u.host = hostinfo.NewMeter(func(context.Context) (map[string]hostinfo.Used, error) {
		used, err := u.HostUsage()
		return map[string]hostinfo.Used{"": used}, err
	})
	u.pods = hostinfo.NewMeter(u.readContainers)
	return u
}

// HostUsage reads the processor time and the memory that the whole host uses.
func (u *Meter) HostUsage() (hostinfo.Used, error) {
	return hostinfo.UsedByHost("/proc", u.env.Now())
}

// Usage returns the resource usage of the host, or of each of its pods.
func (u *Meter) Usage(ctx context.Context, kind string) ([]cache.Object, error) {
	meter, objects := u.pods, u.podMetrics
	if kind == "NodeMetrics" {
		meter, objects = u.host, u.nodeMetrics
	}
	now := u.env.Now()
	rates, window, err := meter.Measure(ctx, now)
	switch {
	case err != nil:
		return nil, err
	case window == 0:
		return nil, api.ErrNotMeasured
	}
	return objects(rates, metav1.NewTime(now), metav1.Duration{Duration: window}), nil
}

func (u *Meter) nodeMetrics(rates map[string]corev1.ResourceList, at metav1.Time, window metav1.Duration) []cache.Object {
	m := &metricsv1beta1.NodeMetrics{Timestamp: at, Window: window, Usage: rates[""]}
	m.Name = u.env.Node.Name
	if node, ok := u.env.Cache.Get(nodes.Resource, "", u.env.Node.Name); ok {
		m.Labels = node.GetLabels()
	}
	return []cache.Object{m}
}

func (u *Meter) podMetrics(rates map[string]corev1.ResourceList, at metav1.Time, window metav1.Duration) (all []cache.Object) {
	for _, p := range core.OwnPods(u.env) {
		m := &metricsv1beta1.PodMetrics{Timestamp: at, Window: window}
		m.Namespace, m.Name, m.Labels = p.Namespace, p.Name, p.Labels
		for _, c := range RunningContainers(p) {
			if used, ok := rates[c.ContainerID]; ok {
				m.Containers = append(m.Containers, metricsv1beta1.ContainerMetrics{Name: c.Name, Usage: used})
			}
		}
		if len(m.Containers) > 0 {
			all = append(all, m)
		}
	}
	return all
}

// readContainers asks containerd about every container that runs in this host's pods. Its keys are the container ids in the pods'
// statuses.
func (u *Meter) readContainers(ctx context.Context) (map[string]hostinfo.Used, error) {
	seen := map[string]hostinfo.Used{}
	list, err := u.Containers(ctx)
	for _, c := range list {
		seen[c.Status.ContainerID] = hostinfo.Used{At: c.At, CPU: c.CPUUsage, Memory: c.MemoryWorking}
	}
	if errors.Is(err, runtime.ErrUnavailable) {
		return nil, apierrors.NewServiceUnavailable(err.Error())
	}
	return seen, err
}

// Containers returns the running containers of this host's pods with their usage. With an error, it returns the containers measured so far.
func (u *Meter) Containers(ctx context.Context) ([]metrics.Container, error) {
	return u.measure(ctx, u.runtime.AllUsage)
}

// BasicContainers is like Containers, with the values of runtime.Runtime.BasicUsage.
func (u *Meter) BasicContainers(ctx context.Context) ([]metrics.Container, error) {
	return u.measure(ctx, u.runtime.BasicUsage)
}

func (u *Meter) measure(ctx context.Context, read func(context.Context, []string) (map[string]runtime.Usage, error)) (list []metrics.Container, err error) {
	var ids []string
	for _, p := range core.OwnPods(u.env) {
		for _, c := range RunningContainers(p) {
			list = append(list, metrics.Container{Pod: p, Status: c})
			ids = append(ids, pod.ContainerID(c.ContainerID))
		}
	}
	stats, err := read(ctx, ids)
	measured := list[:0]
	for i, c := range list {
		if s, ok := stats[ids[i]]; ok {
			c.Usage = s
			measured = append(measured, c)
		}
	}
	return measured, err
}

// Interfaces returns the network interfaces of this host's pods. Pods on the host's network have none of their own.
func (u *Meter) Interfaces() (list []metrics.Interface) {
	var running []*corev1.Pod
	var uids []string
	for _, p := range core.OwnPods(u.env) {
		if !p.Spec.HostNetwork && p.Status.Phase == corev1.PodRunning {
			running, uids = append(running, p), append(uids, string(p.UID))
		}
	}
	traffic := u.runtime.Traffic(uids)
	for i, p := range running {
		for _, in := range traffic[uids[i]] {
			list = append(list, metrics.Interface{Pod: p, Interface: in})
		}
	}
	return list
}

// RunningContainers returns the statuses of a pod's running containers, with sidecars.
func RunningContainers(p *corev1.Pod) []corev1.ContainerStatus {
	return slices.DeleteFunc(pods.ContainerStatuses(p), func(c corev1.ContainerStatus) bool { return c.State.Running == nil })
}
