package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/internal/metrics"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/runtime"
)

// This file collects what the agent reports in metrics and health checks. They read the cache and a few atomics, never the loop's own
// state.

// snapshot collects the data for one scrape.
func (a *Agent) snapshot() metrics.Snapshot {
	l := a.loop
	s := metrics.Snapshot{
		ContainerdUp: l.containerdUp.Load(), ManifestErrors: a.files.errorCounts(), Objects: map[string]int{}, Events: l.events.Totals(),
		Fleet: a.fleet.metricsSnapshot(),
	}
	host, authority := a.fleet.identity().Expiry()
	s.Certificates = map[string]time.Time{"host": host, "authority": authority}
	s.Pods = ownPods(l) // every host is scraped, so each reports only its own pods and Node
	for kind, resource := range resources {
		s.Objects[kind] = l.cache.Len(resource)
	}
	s.Images, s.ImageBytes = a.runtime.ImageUsage()
	s.ImageTraffic.FromHosts, s.ImageTraffic.FromRegistries = a.runtime.ImageTraffic()
	s.ImageTraffic.ToHosts = a.images.Served()
	s.ImagesReceived = slices.DeleteFunc(a.runtime.ImagesReceived(), func(i runtime.ReceivedImage) bool { return !isUsedBy(s.Pods, i.Digest) })
	return s
}

// isUsedBy reports whether containers of the pods have an image. The disk may hold many others, and each would be two more series.
func isUsedBy(list []*corev1.Pod, digest string) bool {
	return slices.ContainsFunc(list, func(p *corev1.Pod) bool {
		return slices.ContainsFunc(pods.ContainerStatuses(p), func(c corev1.ContainerStatus) bool {
			return strings.HasSuffix(c.ImageID, "@"+digest)
		})
	})
}

// kubernetes is the source of what a Kubernetes cluster's exporters tell.
func (a *Agent) kubernetes() metrics.Kubernetes {
	l, u := a.loop, newUsage(a.loop, a.runtime)
	return metrics.Kubernetes{
		Node: a.cfg.Node.Name, Host: u.hostUsage, Containers: u.containers, Interfaces: u.interfaces, Pods: func() []*corev1.Pod { return ownPods(l) },
		Evictions: func() uint64 { return l.events.Totals()[pods.ReasonEvicted] },
		Expiry: func() time.Duration {
			host, _ := a.fleet.identity().Expiry()
			return host.Sub(l.now())
		},
		DaemonSets: func() []*appsv1.DaemonSet { return listCached[*appsv1.DaemonSet](l, resourceDaemonSets) },
		Waves:      l.wavesAt.list,
		Nodes:      func() []*corev1.Node { return listCached[*corev1.Node](l, nodes.Resource) },
		Namespaces: func() []*corev1.Namespace { return listCached[*corev1.Namespace](l, corev1.Resource("namespaces")) },
	}
}

// nodeObject returns a host's Node as users see it; nil if there is none. The caller must not change it.
func (l *loop) nodeObject(name string) *corev1.Node {
	o, _ := l.cache.Get(nodes.Resource, "", name)
	n, _ := o.(*corev1.Node)
	return n
}

// ownPods lists the pods of this host.
func ownPods(l *loop) (list []*corev1.Pod) {
	for _, o := range l.cache.Stored(pods.Resource) {
		if p := o.(*corev1.Pod); p.Spec.NodeName == l.node.Name {
			list = append(list, p)
		}
	}
	return list
}

// listCached lists the objects of a resource that are of type T. The caller must not change them.
func listCached[T any](l *loop, resource schema.GroupResource) []T {
	var list []T
	for _, o := range l.cache.List(resource, "", labels.Everything(), fields.Everything()) {
		if t, ok := any(o).(T); ok {
			list = append(list, t)
		}
	}
	return list
}

// liveChecks returns the checks that fail when only a restart of the agent helps.
func (a *Agent) liveChecks() []metrics.Check {
	last := func() time.Time { return a.loop.startedAt.Add(time.Duration(a.loop.lastRound.Load())) }
	return []metrics.Check{metrics.TurnedWithin(stuckAfter, last, a.loop.now)}
}

// readyChecks returns the checks that fail while this host does not do its work.
func (a *Agent) readyChecks() []metrics.Check {
	containerd := metrics.Check{Name: "containerd", Check: func(context.Context) error {
		if !a.loop.containerdUp.Load() {
			return fmt.Errorf("containerd does not answer at %s; what runs goes on running", a.cfg.Runtime.Address)
		}
		return nil
	}}
	state := metrics.Check{Name: "state", Check: func(context.Context) error { return writable(a.cfg.DataDir) }}
	return append(a.liveChecks(), containerd, state)
}

// minFree is the free space, in bytes, that a write to the state file may need.
const minFree = 1 << 20

// writable returns an error if a directory's file system accepts no writes. It does not write to find out.
func writable(dir string) error {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return fmt.Errorf("cannot look at dataDir %s: %w", dir, err)
	}
	switch {
	case fs.Flags&unix.ST_RDONLY != 0:
		return fmt.Errorf("the file system of dataDir %s is read-only: nothing new can be applied", dir)
	case fs.Bavail*uint64(fs.Bsize) < minFree:
		return fmt.Errorf("the file system of dataDir %s is full: nothing new can be applied", dir)
	}
	return nil
}

// firstFailure joins the errors of all checks, for the API's own /healthz and /readyz.
func firstFailure(checks []metrics.Check) func() error {
	return func() error {
		ctx, cancel := context.WithTimeout(context.Background(), metrics.CheckLimit)
		defer cancel()
		var errs []error
		for _, c := range checks {
			if err := c.Check(ctx); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", c.Name, err))
			}
		}
		return errors.Join(errs...)
	}
}
