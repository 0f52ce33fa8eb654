package revision

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// templates decodes each pod template once. The revisions of a changing ConfigMap differ only in their fingerprints.
type templates map[string]corev1.PodTemplateSpec

// of returns the template of a revision with this release's defaults; empty if it is unreadable. The caller must not change it.
func (known templates) of(r Revision) *corev1.PodTemplateSpec {
	rest, fingerprint := revisionmeta.CutFingerprint(r.Object.Data.Raw)
	if template, ok := known[rest]; ok {
		revisionmeta.SetFingerprint(&template, fingerprint)
		return &template
	}

	template, err := daemonset.Template(r.Object)
	if err != nil {
		template = &corev1.PodTemplateSpec{} // the error is reported when a pod is created from the revision
	}
	manifest.DefaultTemplate(template)
	if revisionmeta.Fingerprint(template) == fingerprint {
		known[rest] = *template
	}
	return template
}

// findIn returns the newest matching revision that has the DaemonSet's template, apart from its fingerprint; zero if there is none.
func (w *write) findIn(revisions []Revision, matches func(Revision) bool) Revision {
	wanted := w.ds.Spec.Template.DeepCopy()
	manifest.DefaultTemplate(wanted)
	for _, r := range slices.Backward(revisions) {
		if matches(r) && revisionmeta.SameTemplate(w.templates.of(r), wanted) {
			return r
		}
	}
	return Revision{}
}

// findByFingerprint returns the revision that has the DaemonSet's template; zero if there is none.
func (w *write) findByFingerprint() Revision {
	return w.withFingerprint(revisionmeta.Fingerprint(&w.ds.Spec.Template))
}

func (w *write) withFingerprint(fingerprint string) Revision {
	return w.findIn(w.revisions, func(r Revision) bool { return revisionmeta.Fingerprint(w.templates.of(r)) == fingerprint })
}

// entriesOf returns the objects of a template and its overrides that belong to revisions. Each host provides the CA bundle itself.
func (w *write) entriesOf(template *corev1.PodTemplateSpec) (entries []string) {
	for _, ref := range manifest.ConfigRefs(w.with(template)) {
		entry := revisionmeta.EntryOf(ref.Kind, ref.Name)
		if entry != podspec.RootCAConfigMap && w.isContent(entry) {
			entries = append(entries, entry)
		}
	}
	return entries
}

func (w *write) isContent(entry string) bool {
	_, isListed := w.stored.Current().Contents[entry]
	return w.Objects.IsContent(entry, isListed)
}

// isRequired reports whether some pod of a template does not start without an object.
func (w *write) isRequired(template *corev1.PodTemplateSpec, entry string) bool {
	kind, name := revisionmeta.SourceOf(entry)
	return slices.Contains(manifest.NeededConfigs(w.with(template)), manifest.Ref{Kind: kind, Namespace: w.ds.Namespace, Name: name})
}

func (w *write) with(template *corev1.PodTemplateSpec) *appsv1.DaemonSet {
	return &appsv1.DaemonSet{ObjectMeta: w.ds.ObjectMeta, Spec: appsv1.DaemonSetSpec{Template: *template}}
}
