package tags

import (
	"cmp"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/imageshare"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/internal/specs"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/runtime"
)

// maxImageHolders limits the hosts that an image's tracker gets as initial sources. They serve only until other hosts have the image.
const maxImageHolders = 8

// ImageHosts returns the hosts that may provide an image of a repository.
func (m *Manager) ImageHosts(repository string, roundTrips map[string]time.Duration) imageshare.Hosts {
	h := imageshare.Hosts{Zone: m.Node.Current.Labels[corev1.LabelTopologyZone], Arch: m.Node.Report.Info.Architecture, RoundTrips: roundTrips}
	for name, member := range m.hosts.Members {
		if name == m.Node.Name || !member.Alive || !member.Listed || member.State != cluster.RosterMember {
			continue
		}
		n := m.hosts.LatestEntry(name)
		if !fleetlevel.HostBelow6(n.Report.Level) {
			h.Others = append(h.Others, name)
		}
	}
	alike := slices.DeleteFunc(slices.Clone(h.Others), func(name string) bool {
		return m.hosts.NodeEntry(name).Report.Info.Architecture != h.Arch // it lacks the layers for this host
	})
	slices.SortStableFunc(alike, func(a, b string) int {
		return cmp.Compare(imageshare.Distance(h.RoundTrips[a]), imageshare.Distance(h.RoundTrips[b]))
	})
	for _, i := range slices.Backward(m.Digests.Get(objects.Imports).Revisions) {
		if len(h.Running) < maxImageHolders && runtime.ImageRepository(i.Revision) == repository && slices.Contains(alike, i.Host) && !slices.Contains(h.Running, i.Host) {
			h.Running = append(h.Running, i.Host) // no other host may have the image
		}
	}
	for _, d := range m.specs.Entries {
		if d.Object == nil || !fleet.UsesRepository(&d.Object.Spec.Template.Spec, []string{repository}) {
			continue
		}
		for _, name := range alike { // nearest first; equally near hosts in random order
			if len(h.Running) >= maxImageHolders {
				return h
			}
			if m.hasNewest(name, d) && !slices.Contains(h.Running, name) {
				h.Running = append(h.Running, name)
			}
		}
	}
	return h
}

// hasNewest reports whether a host runs the newest revision of a DaemonSet, or has prepared its pod.
func (m *Manager) hasNewest(name string, d *specs.Entry) bool {
	s, ok := m.progress.ReportedStatus(d, name)
	return ok && (s.HasPod && s.Updated && s.Phase == corev1.PodRunning || s.WaitsForTurn())
}

// OnlyFromRegistry reports whether an annotation of the pod or its DaemonSet forbids images from other hosts. It is safe for concurrent
// use.
func OnlyFromRegistry(cache *api.Cache, p *corev1.Pod) bool {
	if manifest.OnlyFromRegistry(p.Annotations) {
		return true
	}
	of := metav1.GetControllerOf(p)
	if of == nil {
		return false
	}
	o, _ := cache.Get(objects.ResourceDaemonSets, p.Namespace, of.Name)
	ds, ok := o.(*appsv1.DaemonSet)
	return ok && manifest.OnlyFromRegistry(ds.Annotations)
}
