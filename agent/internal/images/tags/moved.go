package tags

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/registry"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/runtime"
)

// This file finds out whether a user has corrected a failed revision by pushing its tag again.

// recheckTimeout limits the lookups of FindMoved and FindPushed, for which a client waits.
const recheckTimeout = 15 * time.Second

// recheck is the lookup of the tags of a revision that was rolled back.
type recheck struct {
	revision registry.Revision
	images   objects.Images
	secrets  []corev1.LocalObjectReference
	lookups  []tagLookup
}

// FindMoved looks up the tags of the revisions from which protected DaemonSets were rolled back, and returns those that have another
// digest now. It waits for registries, so it must be called outside the loop.
func (m *Manager) FindMoved(ctx context.Context, names ...types.NamespacedName) registry.MovedTags {
	ctx, cancel := context.WithTimeout(ctx, recheckTimeout)
	defer cancel()
	moved := registry.MovedTags{}
	for _, name := range names {
		var r recheck
		if err := m.Do(ctx, func() error { r = m.newRecheck(name); return nil }); err != nil {
			break
		}
		if digests := m.runRecheck(ctx, r); len(digests) > 0 {
			moved[r.revision] = digests
		}
	}
	return moved
}

// newRecheck returns a recheck without lookups if the DaemonSet has no failed revision whose digests may change.
func (m *Manager) newRecheck(name types.NamespacedName) recheck {
	d, ok := m.specs.Entries[name]
	if !ok || d.Object == nil {
		return recheck{}
	}
	if !protect.IsOn(d.Object.Annotations) || m.CheckWritable(core.AnyKey) != nil {
		return recheck{}
	}
	hash := d.Object.Annotations[revisionmeta.AnnotationFailed]
	revision, err := specs.RevisionNamed(d.Revisions, hash)
	if err != nil {
		return recheck{}
	}
	template, err := daemonset.Template(revision)
	if err != nil {
		return recheck{}
	}
	h := NewImageHistory(m, m.Digests.Get(name), d)
	if slices.ContainsFunc(h.statuses, func(s daemonset.Status) bool { return s.HasPod && !s.Terminating && s.Revision == hash }) {
		return recheck{} // that pod would have the current revision again, and keep the failed image
	}
	failed := d.Object.DeepCopy()
	failed.Spec.Template = *template
	return recheck{
		revision: registry.Revision{DaemonSet: name, Hash: hash},
		images:   h.images,
		secrets:  objects.Accounts{Cache: m.Cache}.PullSecrets(failed),
		lookups:  h.freshLookups(hash, template),
	}
}

// freshLookups returns lookups of an earlier revision's tags that ignore local copies. With IfNotPresent, the digest that the current
// revision runs is final, and an imported image takes precedence over the registry.
func (h imageHistory) freshLookups(revision string, template *corev1.PodTemplateSpec) (lookups []tagLookup) {
	current := h.images.Of(specs.CurrentRevision(h.revisions))
	for ref, policy := range InTemplate(template) {
		tried := h.images.Tried(revision, ref)
		isFinal := policy != corev1.PullAlways && tried == current[ref]
		if tried != "" && !isFinal {
			request := runtime.ImageRequest{Ref: ref, Policy: runtime.PullAlways}
			lookups = append(lookups, tagLookup{request: request, running: importedDigest(h.imports, ref, policy)})
		}
	}
	return lookups
}

// runRecheck returns the digests that differ from those that have failed, by reference.
func (m *Manager) runRecheck(ctx context.Context, r recheck) map[string]string {
	name := r.revision.DaemonSet
	m.runWithLogins(ctx, name.Namespace, r.secrets, r.lookups)
	digests := map[string]string{}
	for _, q := range r.lookups {
		switch ref := q.request.Ref; {
		case q.err != nil:
			m.Log.Warn("cannot look up the digest of a tag", "daemonset", name, "image", ref, "error", q.err)
		case q.digest != r.images.Tried(r.revision.Hash, ref):
			digests[ref] = q.digest
		}
	}
	return digests
}
