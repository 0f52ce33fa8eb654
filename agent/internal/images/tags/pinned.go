package tags

import (
	"cmp"
	"errors"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// ErrNotAdopted prevents a collection before the agent knows which containers run.
var ErrNotAdopted = errors.New("picketd has not listed the running containers yet")

// PinnedImages returns the images that must stay even if no container uses them now: the images of all local pods, and of the current and
// the previous revision of every DaemonSet that is scheduled here. Otherwise an update or a rollback would depend on a registry because the
// disk was full. Images imported here stay too: no other host may have them.
func (m *Manager) PinnedImages() ([]string, error) {
	runsHere := func(d *specs.Entry) bool {
		p := daemonset.Select(d.Object, m.Node.Current)
		return d.MayCreatePods() && (p.ShouldRun || p.ShouldContinue)
	}
	pinned, err := m.imagesOfWorkloads(runsHere, func(template *corev1.PodTemplateSpec) []*corev1.PodSpec {
		return []*corev1.PodSpec{overrides.Spec(template, overrides.Of(template).Match(m.Node.Current.Labels))}
	})
	if err != nil {
		return nil, err
	}
	for _, i := range m.LocalImports() {
		pinned[i.Name+"@"+i.Digest] = true
	}
	return slices.Sorted(maps.Keys(pinned)), nil
}

// NeededImages returns the images that not even a user may remove. Unlike PinnedImages, it includes the pods, DaemonSets, Jobs and overrides
// of other hosts, because this host may have the only copy of an image. An import counts only if one of them needs it.
func (m *Manager) NeededImages() ([]string, error) {
	if why := cmp.Or(m.RemovedReason, m.OutdatedReason); why != "" {
		return nil, errors.New("this host does not know which images the fleet needs: " + why)
	}
	if !(tagResolver{manager: m}).isSyncedOrOnlyMember() {
		return nil, errors.New("this host has not received the fleet's DaemonSets since its start: try again when it reaches other hosts")
	}
	needed, err := m.imagesOfWorkloads(func(*specs.Entry) bool { return true }, func(template *corev1.PodTemplateSpec) []*corev1.PodSpec {
		return slices.Collect(overrides.Parts(template))
	})
	if err != nil {
		return nil, err
	}
	for _, n := range m.hosts.Nodes {
		for _, p := range n.Report.Pods { // such as those of picket run
			pinImages(needed, &p.Spec, nil)
		}
	}
	for name := range m.specs.Entries {
		for ref, digest := range m.Digests.Get(name).AllNext() {
			needed[ref+"@"+digest] = true
		}
	}
	return slices.Sorted(maps.Keys(needed)), nil
}

// imagesOfWorkloads returns the images of the local pods, and those that the selected DaemonSets and Jobs need now or for a rollback.
func (m *Manager) imagesOfWorkloads(selects func(*specs.Entry) bool, specsOf func(*corev1.PodTemplateSpec) []*corev1.PodSpec) (map[string]bool, error) {
	if !m.localPods.Adopted {
		return nil, ErrNotAdopted
	}
	images := map[string]bool{}
	for _, h := range m.localPods.Pods.ByUID {
		if !h.Retired {
			pinImages(images, &h.Pod.Spec, nil)
		}
	}
	for name, d := range m.specs.Entries {
		if d.Object == nil || !selects(d) {
			continue
		}
		revisions := slices.Clip(d.Revisions[max(len(d.Revisions)-2, 0):])
		if good := revisionmeta.UndoTarget(d.Object, d.Revisions); good != nil {
			revisions = append(revisions, good) // a rollback restores it
		}
		for _, r := range revisions {
			template, err := daemonset.Template(r)
			if err != nil {
				return nil, err // unknown images may be needed
			}
			revision := daemonset.RevisionHash(r)
			if d.Job != nil {
				revision = currentRevision(d)
			}
			for _, spec := range specsOf(template) {
				if spec != nil {
					pinImages(images, spec, m.Digests.Get(name).Of(revision))
				}
			}
		}
	}
	return images, nil
}

// pinImages adds the images of a pod to a set, also with their digests.
func pinImages(pinned map[string]bool, spec *corev1.PodSpec, digests map[string]string) {
	for _, ref := range podspec.ImageReferences(spec) {
		pinned[ref] = true
		if objects.IsDigest(digests[ref]) {
			pinned[ref+"@"+digests[ref]] = true
		}
	}
}
