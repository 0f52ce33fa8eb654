package tags

import (
	"bytes"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// ImagesOf returns the images of a DaemonSet's revisions, with the hosts that run them.
func (m *Manager) ImagesOf(name types.NamespacedName, d *specs.Entry, revisions []*appsv1.ControllerRevision) []whyinfo.FleetImage {
	if d.Object == nil || d.Job != nil || len(revisions) == 0 {
		return nil
	}
	digests := map[string]map[string]string{}
	for _, r := range revisions {
		known := maps.Clone(m.Digests.Get(name).Of(daemonset.RevisionHash(r)))
		maps.DeleteFunc(known, func(_, digest string) bool { return !objects.IsDigest(digest) })
		digests[daemonset.RevisionHash(r)] = known
	}
	return daemonset.ImagesOf(d.Object, revisions, digests, m.progress.StatusesOf(d))
}

// SingleHostImages returns the images that only one host runs, although their DaemonSet should run them on several. It reads no statuses if
// all DaemonSets are up to date.
func (m *Manager) SingleHostImages() (sole []whyinfo.FleetImage) {
	for name, d := range m.specs.Entries {
		if d.Object == nil || !daemonset.HasOneOfSeveral(d.Object.Status) {
			continue
		}
		for _, i := range m.ImagesOf(name, d, d.Revisions[max(len(d.Revisions)-1, 0):]) {
			if i.Digest != "" && len(i.Running) == 1 {
				sole = append(sole, i)
			}
		}
	}
	var all []whyinfo.FleetImage // other revisions and DaemonSets may run them elsewhere
	for name, d := range m.specs.Entries {
		all = append(all, m.ImagesOf(name, d, m.revisionsWith(name, d, sole))...)
	}
	return slices.DeleteFunc(daemonset.MergeImages(sole), func(i whyinfo.FleetImage) bool {
		return slices.ContainsFunc(all, func(o whyinfo.FleetImage) bool {
			return o.Digest == i.Digest && len(o.Running) > 0 && !slices.Equal(o.Running, i.Running)
		})
	})
}

// revisionsWith returns those revisions of a DaemonSet that have one of the images, by its digest.
func (m *Manager) revisionsWith(name types.NamespacedName, d *specs.Entry, list []whyinfo.FleetImage) (with []*appsv1.ControllerRevision) {
	for _, r := range d.Revisions {
		known := slices.Collect(maps.Values(m.Digests.Get(name).Of(daemonset.RevisionHash(r))))
		if slices.ContainsFunc(list, func(i whyinfo.FleetImage) bool {
			return slices.Contains(known, i.Digest) || bytes.Contains(r.Data.Raw, []byte(i.Digest))
		}) {
			with = append(with, r)
		}
	}
	return with
}
