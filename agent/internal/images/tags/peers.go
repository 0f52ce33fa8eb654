package tags

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/images/imageshare"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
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
		if m.hosts.LatestEntry(name).Report.IsKnown() {
			h.Others = append(h.Others, name)
		}
	}
	alike := slices.DeleteFunc(slices.Clone(h.Others), func(name string) bool {
		return m.hosts.NodeEntry(name).Report.Info.Architecture != h.Arch // it lacks the layers for this host
	})
	slices.SortStableFunc(alike, func(a, b string) int { // nearest first; equally near hosts in random order
		return cmp.Compare(imageshare.Distance(h.RoundTrips[a]), imageshare.Distance(h.RoundTrips[b]))
	})
	for _, i := range slices.Backward(m.Digests.Get(objects.Imports).Revisions) {
		if len(h.Running) < maxImageHolders && runtime.ImageRepository(i.Revision) == repository && slices.Contains(alike, i.Host) && !slices.Contains(h.Running, i.Host) {
			h.Running = append(h.Running, i.Host) // no other host may have the image
		}
	}
	for name, d := range m.specs.Entries {
		switch {
		case d.Object == nil:
		case d.Job == nil:
			h.Running = m.addHolders(h.Running, alike, d, repository)
		case d.Job.MayRunHere && len(h.Running) < maxImageHolders && repositoryUsers(&d.Object.Spec.Template, repository) != nil:
			if o, _ := m.Store.Get(objects.ImagesKey(name)); slices.Contains(alike, o.Origin) && !slices.Contains(h.Running, o.Origin) {
				h.Running = append(h.Running, o.Origin) // the digest may be that of this door's local copy
			}
		}
	}
	return h
}

// addHolders adds the first candidates that have an image from a repository for the newest revision of a DaemonSet.
func (m *Manager) addHolders(holders, candidates []string, d *specs.Entry, repository string) []string {
	uses := repositoryUsers(&d.Object.Spec.Template, repository)
	for _, name := range candidates {
		if uses == nil || len(holders) >= maxImageHolders {
			break
		}
		s, ok := m.progress.ReportedStatus(d, name)
		hasNewest := (s.HasPod && s.Updated && s.Phase == corev1.PodRunning) || s.WaitsForTurn()
		if ok && hasNewest && uses(int(s.Override)) && !slices.Contains(holders, name) {
			holders = append(holders, name)
		}
	}
	return holders
}

// OnlyFromRegistry reports whether an annotation of the pod or its owner forbids images from other hosts. It is safe for concurrent
// use.
func OnlyFromRegistry(cache *cache.Cache, p *corev1.Pod) bool {
	if manifest.OnlyFromRegistry(p.Annotations) {
		return true
	}
	of := metav1.GetControllerOf(p)
	if of == nil {
		return false
	}
	owner, ok := cache.Get(objects.Resources[of.Kind], p.Namespace, of.Name)
	return ok && manifest.OnlyFromRegistry(owner.GetAnnotations())
}
