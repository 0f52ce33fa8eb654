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
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/usage"
	"github.com/picketd/picket/agent/internal/metrics"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/others"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/network/endpoints"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/runtime"
)

// Metrics and health checks read the cache and a few atomics, never the loop's own state.

func (a *Agent) snapshot() metrics.Snapshot {
	l := a.Loop
	s := metrics.Snapshot{
		ContainerdUp: l.ContainerdUp.Load(), ManifestErrors: a.files.ErrorCounts(), Objects: map[string]int{}, Events: l.Events.Totals(),
		Fleet: a.Fleet.MetricsSnapshot(),
	}
	host, authority := a.Fleet.Identity().Expiry()
	s.Certificates = map[string]time.Time{"host": host, "authority": authority}
	if a.Fleet.Roster.IsEphemeral(a.Config.Node.Name) { // its certificate always expires within days
		s.Certificates = map[string]time.Time{"ephemeral": host, "authority": authority}
	}
	s.Pods = core.OwnPods(l.Env) // every host is scraped, so each reports only its own pods and Node
	for kind, resource := range objects.Resources {
		s.Objects[kind] = l.Cache.Len(resource)
	}
	s.Images, s.ImageBytes = a.runtime.ImageUsage()
	s.ImageTraffic.FromHosts, s.ImageTraffic.FromRegistries = a.runtime.ImageTraffic()
	s.ImageTraffic.ToHosts = a.images.Served()
	s.ImagesReceived = slices.DeleteFunc(a.runtime.ImagesReceived(), func(i runtime.ReceivedImage) bool { return !isUsedBy(s.Pods, i.Digest) })
	return s
}

// isUsedBy reports whether a container of the pods uses an image. The disk may hold many unused images, and each would add two series.
func isUsedBy(list []*corev1.Pod, digest string) bool {
	return slices.ContainsFunc(list, func(p *corev1.Pod) bool {
		return slices.ContainsFunc(pods.ContainerStatuses(p), func(c corev1.ContainerStatus) bool {
			return strings.HasSuffix(c.ImageID, "@"+digest)
		})
	})
}

// kubernetesMetrics returns the sources of the metrics that a Kubernetes cluster's exporters provide.
func (a *Agent) kubernetesMetrics() metrics.Kubernetes {
	l, u := a.Loop, usage.NewMeter(a.Loop.Env, a.runtime)
	return metrics.Kubernetes{
		Node: a.Config.Node.Name, Host: u.HostUsage, Containers: u.Containers, Interfaces: u.Interfaces, Pods: func() []*corev1.Pod { return core.OwnPods(l.Env) },
		Evictions: func() uint64 { return l.Events.Totals()[reasons.Evicted] },
		Expiry: func() time.Duration {
			host, _ := a.Fleet.Identity().Expiry()
			return host.Sub(l.Now())
		},
		DaemonSets: func() []*appsv1.DaemonSet {
			return core.ListCached[*appsv1.DaemonSet](l.Env, objects.ResourceDaemonSets)
		},
		Jobs:    func() []*batchv1.Job { return core.ListCached[*batchv1.Job](l.Env, objects.ResourceJobs) },
		Waves:   l.Progress.WavePositions.List,
		Reboots: l.Hosts.Reboots.All,
		Nodes:   func() []*corev1.Node { return core.ListCached[*corev1.Node](l.Env, nodes.Resource) },
		Namespaces: func() []*corev1.Namespace {
			return core.ListCached[*corev1.Namespace](l.Env, corev1.Resource("namespaces"))
		},
	}
}

// annotatedPods returns the source of the daemons' scrape targets.
func annotatedPods(l *Loop) metrics.AnnotatedPods {
	return func(ctx context.Context, annotation string) ([]others.Summary, error) {
		if !l.Fleet.CatchUp.Wait(ctx, cluster.UpToDate) {
			return nil, errors.New("this agent has not received the pods of the other hosts yet")
		}
		return l.Progress.OtherPods.Annotated(annotation, core.OwnPods(l.Env)), nil
	}
}

// supplyEndpoints makes the API serve the endpoints of Services.
func supplyEndpoints(l *Loop) {
	endpoints.Supply(endpoints.Config{
		Cache: l.Cache, Others: l.Progress.OtherPods, Node: l.Node.Name, PodAPI: l.Defaults.Issuer.ListenAddress(), AwaitFleet: func() { <-l.fleetKnown },
	})
}

// liveChecks returns the checks that fail when only a restart of the agent helps.
func (a *Agent) liveChecks() []metrics.Check {
	last := func() time.Time { return a.Loop.StartedAt.Add(time.Duration(a.Loop.LastRound.Load())) }
	return []metrics.Check{metrics.LoopCheck(stuckAfter, last, a.Loop.Now)}
}

// readyChecks returns the checks that fail while this host cannot run pods or save changes.
func (a *Agent) readyChecks() []metrics.Check {
	containerd := metrics.Check{Name: "containerd", Check: func(context.Context) error {
		if !a.Loop.ContainerdUp.Load() {
			return fmt.Errorf("containerd does not answer at %s; running containers are not affected", a.Config.Runtime.Address)
		}
		return nil
	}}
	var disk file.Guard
	state := metrics.Check{Name: "state", Check: func(context.Context) error {
		return disk.Do(healthInterval/2, func() error { return checkWritableDir(a.Config.DataDir) })
	}}
	return append(a.liveChecks(), containerd, state)
}

// minFree is the free space, in bytes, that a write to the state file may need.
const minFree = 1 << 20

// checkWritableDir returns an error if a directory's file system is read-only or full. It does not write.
func checkWritableDir(dir string) error {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return fmt.Errorf("cannot check dataDir %s: %w", dir, err)
	}
	switch {
	case fs.Flags&unix.ST_RDONLY != 0:
		return fmt.Errorf("the file system of dataDir %s is read-only, so this host cannot apply changes", dir)
	case fs.Bavail*uint64(fs.Bsize) < minFree:
		return fmt.Errorf("the file system of dataDir %s is full, so this host cannot apply changes", dir)
	}
	return nil
}

// combineChecks joins the errors of all checks, for the API's own /healthz and /readyz.
func combineChecks(checks []metrics.Check) func() error {
	return func() error {
		ctx, cancel := context.WithTimeout(context.Background(), metrics.CheckTimeout)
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
