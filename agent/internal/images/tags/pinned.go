package tags

import (
	"errors"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/model/objects"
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
	if !m.localPods.Adopted {
		return nil, ErrNotAdopted
	}
	pinned := map[string]bool{}
	for _, h := range m.localPods.Pods.ByUID {
		if !h.Retired {
			pinImages(pinned, &h.Pod.Spec, nil)
		}
	}
	for _, i := range m.Digests.Get(objects.Imports).Revisions {
		if i.Host == m.Node.Name {
			pinned[i.Revision+"@"+i.Digests[i.Revision]] = true
		}
	}
	for name, d := range m.specs.Entries {
		if !d.MayCreatePods() {
			continue
		}
		if p := daemonset.Place(d.Object, m.Node.Current); !p.ShouldRun && !p.ShouldContinue {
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
			if spec := overrides.Spec(template, overrides.Of(template).Match(m.Node.Current.Labels)); spec != nil {
				pinImages(pinned, spec, m.Digests.Get(name).Of(revision))
			}
		}
	}
	return slices.Sorted(maps.Keys(pinned)), nil
}

// pinImages adds the images of a pod to a set, also with their digests.
func pinImages(pinned map[string]bool, spec *corev1.PodSpec, digests map[string]string) {
	for _, ref := range podspec.ImageReferences(spec) {
		if pinned[ref] = true; objects.IsDigest(digests[ref]) {
			pinned[ref+"@"+digests[ref]] = true
		}
	}
}
