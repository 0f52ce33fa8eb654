package agent

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/hostinfo"
	"github.com/picketd/picket/agent/internal/imageshare"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/runtime"
)

// newImageShare returns the exchange of images with other hosts. The loop, the fleet and the runtime may be created after it.
func (a *Agent) newImageShare() *imageshare.Exchange {
	return imageshare.New(imageshare.Config{
		Node: a.cfg.Node.Name, Log: a.log, UploadSpeed: a.cfg.imageUploadRate(),
		Hosts: func(ctx context.Context, repository string) (h imageshare.Hosts) {
			a.loop.waitForSync(ctx)
			// After an error there are no other hosts: the registry is asked.
			roundTrips := a.fleet.roundTrips() // of thousands of hosts: not in the loop
			_ = a.loop.do(ctx, func() error { h = a.loop.imageHosts(repository, roundTrips); return nil })
			return h
		},
		Ping:      func(node string) (time.Duration, error) { return a.fleet.membership.Ping(node) }, // there are others, so it has joined
		Transport: func(node string) (http.RoundTripper, error) { return a.fleet.Transport(node) },
		Caller:    func(r *http.Request) (string, error) { return a.fleet.callerOf(r) },
		May: func(node string, repositories []string) bool {
			return grants{a.loop.cache, a.fleet}.mayPull(node, repositories)
		},
		Blob: func(ctx context.Context, digest string) (*runtime.ImageBlob, error) {
			return a.runtime.OpenImageBlob(ctx, digest)
		},
	})
}

// imageUploadRate returns the bytes per second at which this host sends images. By default half of the link is left to its daemons.
func (c Config) imageUploadRate() int64 {
	return cmp.Or(bytesOf(c.Runtime.ImageUploadRate), hostinfo.LinkSpeed(c.hostIP())/2)
}

// callerOf returns the host that sent a request.
func (f *fleet) callerOf(r *http.Request) (string, error) {
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return "", errors.New("this is for other hosts' agents")
	}
	by, err := f.peers.Caller(r.TLS.VerifiedChains[0][0])
	return by.Node, err
}

// maxImageHolders is how many hosts are named to an image's tracker because they have it or somebody has
// imported it there. They are sources only until others have it.
const maxImageHolders = 8

// imageHosts returns the hosts that may bring an image of a repository.
func (l *loop) imageHosts(repository string, roundTrips map[string]time.Duration) imageshare.Hosts {
	h := imageshare.Hosts{Zone: l.node.Current.Labels[corev1.LabelTopologyZone], Arch: l.node.Report.Info.Architecture, RoundTrips: roundTrips}
	for name, m := range l.members {
		if name == l.node.Name || !m.Alive || !m.Listed || m.State != cluster.RosterMember {
			continue
		}
		n := l.nodeEntry(name)
		if news := l.pendingChanges[name]; news != nil && news.reported {
			l.readReport(n) // it is not published yet
		}
		if n.Report.Level >= fleetlevel.Images {
			h.Others = append(h.Others, name)
		}
	}
	alike := slices.DeleteFunc(slices.Clone(h.Others), func(name string) bool {
		return l.nodeEntry(name).Report.Info.Architecture != h.Arch // it lacks the layers for this host
	})
	slices.SortStableFunc(alike, func(a, b string) int {
		return cmp.Compare(imageshare.Distance(h.RoundTrips[a]), imageshare.Distance(h.RoundTrips[b]))
	})
	for _, i := range slices.Backward(l.digests.get(objects.Imports).Revisions) {
		if len(h.Running) < maxImageHolders && runtime.ImageRepository(i.Revision) == repository && slices.Contains(alike, i.Host) && !slices.Contains(h.Running, i.Host) {
			h.Running = append(h.Running, i.Host) // it may be the only one that has the image
		}
	}
	for _, d := range l.entries {
		if d.object == nil || !usesRepository(&d.object.Spec.Template.Spec, []string{repository}) {
			continue
		}
		for _, name := range alike { // the near ones in the random order of the map
			if len(h.Running) >= maxImageHolders {
				return h
			}
			if l.hasNewest(name, d.statusUnit) && !slices.Contains(h.Running, name) {
				h.Running = append(h.Running, name)
			}
		}
	}
	return h
}

// hasNewest reports whether a host says that it runs the newest revision of a DaemonSet, or has a pod of it ready.
func (l *loop) hasNewest(name, unit string) bool {
	st, ok := l.fleet.statuses.Get(name, unit)
	if !ok {
		return false
	}
	s, err := daemonset.DecodeStatus(st.Body)
	return err == nil && (s.HasPod && s.Updated && s.Phase == corev1.PodRunning || s.WaitsForTurn())
}

// mayPull reports whether a host may have what came from one of the repositories: those that pods on it use, as for Secrets. A registry gives
// permissions for whole repositories, too.
func (g grants) mayPull(node string, repositories []string) bool {
	return g.anyPod(node, metav1.NamespaceAll, func(annotations map[string]string, spec *corev1.PodSpec) bool {
		return !manifest.OnlyFromRegistry(annotations) && usesRepository(spec, repositories)
	})
}

func usesRepository(spec *corev1.PodSpec, repositories []string) bool {
	used := map[string]bool{}
	addImages(used, spec)
	for ref := range used {
		if slices.Contains(repositories, runtime.ImageRepository(ref)) {
			return true
		}
	}
	return false
}

// onlyFromRegistry reports whether the pod's own annotations or those of its DaemonSet keep its images from coming from other hosts. Any
// goroutine may call it.
func onlyFromRegistry(cache *api.Cache, p *corev1.Pod) bool {
	if manifest.OnlyFromRegistry(p.Annotations) {
		return true
	}
	of := metav1.GetControllerOf(p)
	if of == nil {
		return false
	}
	o, _ := cache.Get(resourceDaemonSets, p.Namespace, of.Name)
	ds, ok := o.(*appsv1.DaemonSet)
	return ok && manifest.OnlyFromRegistry(ds.Annotations)
}
