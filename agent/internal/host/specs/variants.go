package specs

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// variants caches what is expensive to derive from a template with overrides. Its fields are set on demand.
type variants struct {
	configRefs []manifest.Ref // not nil once it is set

	override int // of spec
	spec     *corev1.PodSpec

	current, earlier knownOrigin
}

// knownOrigin is a result of Entry.OriginFor. A Node is replaced when it changes, so its address identifies its version.
type knownOrigin struct {
	revision string
	node     *corev1.Node
	origin   daemonset.Origin
	varies   bool
}

// Tags caches the tagged images of a revision with overrides.
type Tags struct {
	Revision  string
	Policies  map[string]corev1.PullPolicy // by reference
	Overrides map[string][]int             // those that use a reference, including 0
}

// HasOverrides reports whether the DaemonSet's template has the annotation picket.io/overrides.
func (d *Entry) HasOverrides() bool {
	return d.Object != nil && d.Object.Spec.Template.Annotations[overrides.Annotation] != ""
}

// ConfigRefs returns manifest.ConfigRefs of the DaemonSet. The caller must not change the result.
func (d *Entry) ConfigRefs() []manifest.Ref {
	if !d.HasOverrides() {
		return manifest.ConfigRefs(d.Object)
	}
	if d.variants.configRefs == nil {
		d.variants.configRefs = append([]manifest.Ref{}, manifest.ConfigRefs(d.Object)...)
	}
	return d.variants.configRefs
}

// SpecFor returns the spec that the current template gives a Node. It is empty if no pod can be rendered. The caller must not change it.
func (d *Entry) SpecFor(node *corev1.Node) *corev1.PodSpec {
	origin, _ := d.OriginFor(CurrentRevision(d.Revisions), node)
	v := &d.variants
	if v.spec == nil || v.override != origin.Override {
		v.override, v.spec = origin.Override, overrides.Spec(&d.Object.Spec.Template, origin.Override)
		if v.spec == nil {
			v.spec = &corev1.PodSpec{}
		}
	}
	return v.spec
}

// OriginFor returns the Origin of a new pod of a revision, if the revision has picket.io/overrides or picket.io/from-node.
func (d *Entry) OriginFor(revision string, node *corev1.Node) (origin daemonset.Origin, varies bool) {
	known := &d.variants.earlier
	if revision == CurrentRevision(d.Revisions) {
		known = &d.variants.current
	}
	if known.revision != revision || known.node != node {
		*known = knownOrigin{revision: revision, node: node}
		if template := d.templateOf(revision); template != nil && overrides.Used(template.Annotations) {
			known.origin, known.varies = daemonset.OriginFor(template, node), true
		}
	}
	return known.origin, known.varies
}

// templateOf returns the template of a revision; nil if it is unknown or unreadable.
func (d *Entry) templateOf(revision string) (template *corev1.PodTemplateSpec) {
	if d.Object != nil && revision == CurrentRevision(d.Revisions) {
		return &d.Object.Spec.Template
	}
	if r, err := RevisionNamed(d.Revisions, revision); err == nil {
		template, _ = daemonset.Template(r) // the error is reported when a pod is created from the revision
	}
	return template
}

// ConfigOf returns the value that daemonset.AnnotationConfig has on a pod with the current ConfigMaps and Secrets. It covers only the
// objects of that pod, which may have an override or an earlier revision.
func (m *Manager) ConfigOf(p *corev1.Pod) string {
	return m.ConfigHash(manifest.PodConfigRefs(p.Namespace, &p.Spec), revisionmeta.ContentsOf(objects.PodRevision(m.Cache, p)))
}

// InitialConfigOf is ConfigOf for a pod that lacks the annotation. It returns "" while the pod waits for a required ConfigMap or Secret: the
// pod will start with that object, so its arrival must not begin an update.
func (m *Manager) InitialConfigOf(p *corev1.Pod) string {
	contents := revisionmeta.ContentsOf(objects.PodRevision(m.Cache, p))
	for _, ref := range manifest.NeededConfigs(&appsv1.DaemonSet{ObjectMeta: p.ObjectMeta, Spec: appsv1.DaemonSetSpec{Template: corev1.PodTemplateSpec{Spec: p.Spec}}}) {
		provided := (ref.Kind == manifest.KindConfigMap && ref.Name == podspec.RootCAConfigMap) ||
			contents[revisionmeta.EntryOf(ref.Kind, ref.Name)] != revisionmeta.Absent
		if o, ok := m.Store.Get(objects.Key(ref)); !provided && (!ok || o.Deleted) {
			return ""
		}
	}
	return m.ConfigOf(p)
}

// HasCurrentConfig reports whether a pod has the current ConfigMaps and Secrets, or will start with them.
func (m *Manager) HasCurrentConfig(p *corev1.Pod) bool {
	config := p.Annotations[daemonset.AnnotationConfig]
	return config == "" || config == m.ConfigOf(p)
}

// ConfigHash returns a short hash of the contents of ConfigMaps and Secrets. A snapshot counts as the version that it was taken from, so the
// first snapshot of a ConfigMap restarts no pod.
func (m *Manager) ConfigHash(refs []manifest.Ref, snapshots revisionmeta.Contents) string {
	sum := sha256.New()
	for _, ref := range refs {
		var hash []byte
		if id, listed := snapshots[revisionmeta.EntryOf(ref.Kind, ref.Name)]; listed {
			hash, _ = hex.DecodeString(id) // no pod can be created with an invalid ID
		} else if o, ok := m.Store.Get(objects.Key(ref)); ok && !o.Deleted {
			hash = o.Version.Hash[:]
		}
		if len(hash) > 0 {
			sum.Write(append([]byte(objects.Key(ref)), hash...))
		}
	}
	return hex.EncodeToString(sum.Sum(nil)[:5])
}

// ConfigVersions returns the versions of ConfigMaps and Secrets, and how often they were written. The versions include deleted objects, so
// that no host mistakes a later state for an earlier state.
func (m *Manager) ConfigVersions(refs []manifest.Ref) (versions []byte, changes uint64) {
	for _, ref := range refs {
		o, ok := m.Store.Get(objects.Key(ref))
		if !ok {
			continue
		}
		changes += o.Version.Generation
		versions = append(versions, o.Key...)
		versions = binary.BigEndian.AppendUint64(append(versions, 0), o.Version.Generation)
		versions = append(versions, o.Version.Hash[:]...)
	}
	return versions, changes
}
