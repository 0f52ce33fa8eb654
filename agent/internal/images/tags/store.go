package tags

import (
	"fmt"
	"maps"
	"reflect"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// ApplyImages applies the stored digests of a DaemonSet or Job. It ignores the digests of an earlier one with the same name.
func (m *Manager) ApplyImages(name types.NamespacedName) error {
	o, there := m.Store.Get(objects.ImagesKey(name))
	ds, _ := m.Store.Get(objects.WorkloadKey(name))
	if !there || ds.Deleted || objects.ImagesAreOlder(o.Version, ds.Birth) {
		m.Digests.Set(name, objects.Images{})
		return nil
	}
	images, err := objects.ReadImages(o)
	if err != nil {
		return err
	}
	before := m.Digests.Get(name)
	m.Digests.Set(name, images)
	m.progress.OtherPods.DigestsChanged(name)
	if name == objects.Imports {
		m.localPods.Pods.ByUID.ImagesImported()
	}
	d, ok := m.specs.Entries[name]
	if !ok || d.Object == nil {
		return nil
	}
	revision := currentRevision(d)
	now, was := ImagesOfRevision(images, revision), ImagesOfRevision(before, revision)
	d.Resolving.Done = false
	if now.digests == nil || len(now.failures) > 0 {
		d.MarkDirty() // the revision lost against a concurrent write, or a lookup must be retried
	}
	if d.Job == nil && !reflect.DeepEqual(images, before) {
		m.specs.PublishDaemonSet(d)
	}
	c := now.Condition()
	if !maps.Equal(now.digests, was.digests) {
		m.localPods.Pods.ByUID.ImagesChanged(name)
		d.MarkDirty() // the status says whether the pod runs these digests
	} else if c.Reason == was.Condition().Reason {
		return nil
	}
	if d.Job == nil && was.digests != nil && c.Reason != "" && o.Origin == m.Node.Name && !m.StartedAt.IsZero() && o.Time.After(m.StartedAt) { // digests that needed no lookup get no event
		kind, reason := corev1.EventTypeNormal, string(ConditionImages)
		if len(now.failures) > 0 {
			kind, reason = corev1.EventTypeWarning, c.Reason
		}
		m.Events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.Object), kind, reason, c.Message)
	}
	return nil
}

// AddImageWrites adds to writes of DaemonSets the digests that are known without a registry, so that no host has to wait for them. If a
// lookup is needed, the added write announces that.
func (m *Manager) AddImageWrites(writes []cluster.Write) []cluster.Write {
	for _, w := range writes {
		ref, err := objects.RefOf(w.Key)
		if err != nil || ref.Kind != manifest.KindDaemonSet || w.Deleted {
			continue
		}
		object, b, err := m.Written.Peek(w)
		if err != nil {
			continue // not possible for a write that this host has prepared
		}
		if ds, ok := object.(*appsv1.DaemonSet); ok {
			writes = append(writes, m.imageWritesFor(w, ds, specs.CurrentRevision(b.Revisions))...)
		}
	}
	return writes
}

func (m *Manager) imageWritesFor(w cluster.Write, ds *appsv1.DaemonSet, revision string) []cluster.Write {
	name := types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}
	h := NewImageHistory(m, m.Digests.Get(name), m.specs.Entries[name])
	if current := specs.CurrentRevision(h.revisions); current != "" && current != revision {
		h.images = h.images.ReplacedBy(revision, h.unusableDigests())
		if digests := m.registry.NewDigests(ds, revision); digests != nil {
			h.images = h.images.With(revision, digests)
		}
	}
	next := h.images
	if digests, unresolved := m.Digests.knownAtOnce(h, revision, &ds.Spec.Template); unresolved {
		next = next.WithoutNext().With(revision, digests)
	} else if len(next.Revisions) == 0 || reflect.DeepEqual(next, m.Digests.Get(name)) {
		return nil
	}
	stored, _ := m.Store.Get(w.Key)
	generation := stored.Version.Generation + 1
	if w.Version != nil {
		generation = w.Version.Generation
	}
	images, err := m.imagesWrite(name, generation, next, w.Author)
	if err != nil {
		m.ReportFailure(reasons.ImagesNotResolved, err)
		return nil
	}
	return []cluster.Write{images}
}

func (m *Manager) imagesWrite(name types.NamespacedName, generation uint64, images objects.Images, author string) (cluster.Write, error) {
	stored, _ := m.Store.Get(objects.ImagesKey(name))
	return images.Write(name, generation, stored.Version, author)
}

// WriteImages stores the digests of a DaemonSet.
func (m *Manager) WriteImages(name types.NamespacedName, generation uint64, images objects.Images, author string) {
	w, err := m.imagesWrite(name, generation, images, author)
	if err == nil {
		err = m.Commit([]cluster.Write{w})
	}
	if err != nil {
		m.ReportFailure(reasons.ImagesNotResolved, fmt.Errorf("cannot save the image digests of %s, so hosts may run different images: %w", objects.WorkloadRef(name), err))
	}
}
