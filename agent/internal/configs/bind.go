package configs

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// Binding is a DaemonSet that is about to be stored, with the contents of its ConfigMaps.
type Binding struct {
	DaemonSet *appsv1.DaemonSet
	// History are the stored revisions with their contents. It lacks the revision that the write creates.
	History []*appsv1.ControllerRevision
	// Contents are those of the DaemonSet's template; nil if pods read the ConfigMaps themselves.
	Contents revisionmeta.Contents

	tx        Transaction
	templates []*corev1.PodTemplateSpec // of History; empty if a revision is unreadable
	proven    string                    // the name of the stored current revision, if its pods already read its snapshots
	secrets   map[string]bool           // the results of followsSecret
}

// Bind chooses the contents for a write of a DaemonSet. undo is set if the write returns to a stored revision, whose contents it then gets.
// Bind does not change its arguments.
func (t Transaction) Bind(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision, undo bool) Binding {
	b := newBinding(t, ds, history)
	b.completeHistory(undo)
	template := &b.DaemonSet.Spec.Template
	live := b.liveContents(template)
	b.Contents = b.chooseContents(live, undo)
	revisionmeta.SetFingerprint(template, b.fingerprint())
	delete(b.DaemonSet.Annotations, revisionmeta.AnnotationSkipped)
	if len(b.Contents.Differing(live)) > 0 {
		metav1.SetMetaDataAnnotation(&b.DaemonSet.ObjectMeta, revisionmeta.AnnotationSkipped, live.String())
	}
	return b
}

// Unbind is Bind for a DaemonSet whose pods read the ConfigMaps themselves. A stored template keeps its fingerprint, so no pod restarts.
func Unbind(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision, undo bool) Binding {
	b := newBinding(Transaction{}, ds, history)
	delete(b.DaemonSet.Annotations, revisionmeta.AnnotationSkipped)
	for _, r := range b.History {
		delete(r.Annotations, revisionmeta.AnnotationContents)
		delete(r.Annotations, revisionmeta.AnnotationUnknown)
	}
	if !undo {
		revisionmeta.SetFingerprint(&b.DaemonSet.Spec.Template, b.fingerprint())
	}
	return b
}

// MayBeIncomplete reports whether a client's next write can change the contents, because the template names an object that has snapshots.
func (b *Binding) MayBeIncomplete() bool {
	return b.Contents != nil && len(b.entries(&b.DaemonSet.Spec.Template)) > 0
}

// IsSameAs reports whether Bind has changed nothing in its arguments. It changes only annotations.
func (b *Binding) IsSameAs(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision) bool {
	return maps.Equal(b.DaemonSet.Annotations, ds.Annotations) && maps.Equal(b.DaemonSet.Spec.Template.Annotations, ds.Spec.Template.Annotations) &&
		slices.EqualFunc(b.History, history, func(x, y *appsv1.ControllerRevision) bool { return maps.Equal(x.Annotations, y.Annotations) })
}

func newBinding(t Transaction, ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision) Binding {
	b := Binding{DaemonSet: ds.DeepCopy(), tx: t, secrets: map[string]bool{}}
	decoded := map[string]corev1.PodTemplateSpec{} // the revisions of a changing ConfigMap differ only in their fingerprints
	for _, r := range history {
		rest, fingerprint := revisionmeta.CutFingerprint(r.Data.Raw)
		template, isKnown := decoded[rest]
		if isKnown {
			revisionmeta.SetFingerprint(&template, fingerprint)
		} else {
			template = defaultedTemplate(r)
		}
		if revisionmeta.Fingerprint(&template) == fingerprint {
			decoded[rest] = template
		}
		b.History, b.templates = append(b.History, r.DeepCopy()), append(b.templates, &template)
	}
	return b
}

func defaultedTemplate(r *appsv1.ControllerRevision) corev1.PodTemplateSpec {
	template, err := daemonset.Template(r)
	if err != nil {
		template = &corev1.PodTemplateSpec{} // the error is reported when a pod is created from the revision
	}
	manifest.DefaultTemplate(template)
	return *template
}

// chooseContents returns the live content of each ConfigMap, unless an undo or a rollback has skipped it.
func (b *Binding) chooseContents(live revisionmeta.Contents, undo bool) revisionmeta.Contents {
	template, skipped := &b.DaemonSet.Spec.Template, skippedContents(b.DaemonSet)
	stored := b.findRevision(func(i int) bool {
		return revisionmeta.Fingerprint(b.templates[i]) == revisionmeta.Fingerprint(template)
	})
	inUse := b.contentsInUse(stored, live)
	contents := revisionmeta.Contents{}
	for name, id := range live {
		used, isUsed := inUse[name]
		seen, isSeen := skipped[name]
		// No pod starts without a required ConfigMap, so its absence is not a content. A stored revision keeps the last content.
		switch missing := id == revisionmeta.Absent && b.isRequired(template, name); {
		case isUsed && ((stored >= 0 && (undo || missing)) || (isSeen && seen == id)):
			contents[name] = used
		case !missing:
			contents[name] = id
		}
	}
	return contents
}

// contentsInUse returns the contents of the revision History[stored], or of the current revision if stored is -1. It omits withdrawn
// Secrets that have a successor, because no write can restore them.
func (b *Binding) contentsInUse(stored int, live revisionmeta.Contents) revisionmeta.Contents {
	if len(b.History) == 0 {
		return nil
	}
	r := b.History[len(b.History)-1]
	if stored >= 0 {
		r = b.History[stored]
	}
	contents := revisionmeta.ContentsOf(r)
	for _, entry := range revisionmeta.WithdrawnSecrets(r) {
		if stored < 0 || live[entry] != revisionmeta.Absent {
			delete(contents, entry)
		}
	}
	return contents
}

// fingerprint returns the value that distinguishes the template from the stored revisions with other contents.
func (b *Binding) fingerprint() string {
	if i := b.findRevision(func(i int) bool { return maps.Equal(revisionmeta.ContentsOf(b.History[i]), b.Contents) }); i >= 0 {
		return revisionmeta.Fingerprint(b.templates[i])
	}
	if len(b.History) == 0 || len(b.Contents) == 0 {
		return "" // doors that create a DaemonSet concurrently write equal objects, even before they agree on objects.HashKey
	}
	for sum := sha256.Sum256([]byte(b.Contents.String())); ; sum = sha256.Sum256(sum[:]) {
		value := hex.EncodeToString(sum[:5])
		if b.findRevision(func(i int) bool { return revisionmeta.Fingerprint(b.templates[i]) == value }) < 0 {
			return value
		}
	}
}

// findRevision returns the index of the newest matching revision that has the DaemonSet's template apart from its fingerprint, or -1.
func (b *Binding) findRevision(match func(i int) bool) int {
	for i, template := range slices.Backward(b.templates) {
		if match(i) && revisionmeta.SameTemplate(template, &b.DaemonSet.Spec.Template) {
			return i
		}
	}
	return -1
}

// liveContents returns the present contents of a template's ConfigMaps. Data that the DaemonSet has had keeps its ID, so that a change of
// metadata or of objects.HashKey restarts nothing.
func (b *Binding) liveContents(template *corev1.PodTemplateSpec) revisionmeta.Contents {
	live, known := revisionmeta.Contents{}, listedSnapshots(b.DaemonSet, b.History)
	for _, name := range b.entries(template) {
		seen := cmp.Or(skippedContents(b.DaemonSet)[name], Current(b.History)[name])
		if o, stored := b.tx.Get(objects.Key(b.refOf(name))); !stored || (o.Withheld && !o.Deleted && seen != revisionmeta.Absent) {
			live[name] = seen // a ConfigMap that is damaged, late or locked is neither deleted nor known to have other data
			continue
		}
		now := snapshotOf(b.DaemonSet, name, b.versionID(name))
		if i := slices.IndexFunc(known, func(s objects.Snapshot) bool { return s.Entry == name && b.hasSameData(s, now) }); i >= 0 {
			now = known[i]
		}
		live[name] = now.ID
	}
	return live
}

func (b *Binding) hasSameData(x, y objects.Snapshot) bool {
	if x == y {
		return true
	}
	before, okBefore := b.tx.digestOf(x)
	after, okAfter := b.tx.digestOf(y)
	return okBefore && okAfter && maps.Equal(before, after)
}

func (b *Binding) versionID(name string) string {
	if o, exists := b.tx.Get(objects.Key(b.refOf(name))); exists {
		return idOf(o)
	}
	return revisionmeta.Absent
}

// entries returns the objects of a template and its overrides that have snapshots. Each host provides the CA bundle itself.
func (b *Binding) entries(template *corev1.PodTemplateSpec) (entries []string) {
	for _, ref := range manifest.ConfigRefs(b.with(template)) {
		entry := revisionmeta.EntryOf(ref.Kind, ref.Name)
		if (ref.Kind == manifest.KindConfigMap && ref.Name != podspec.RootCAConfigMap) || (ref.Kind == manifest.KindSecret && b.followsSecret(entry)) {
			entries = append(entries, entry)
		}
	}
	return entries
}

func (b *Binding) isRequired(template *corev1.PodTemplateSpec, name string) bool {
	return slices.Contains(manifest.NeededConfigs(b.with(template)), b.refOf(name))
}

func (b *Binding) with(template *corev1.PodTemplateSpec) *appsv1.DaemonSet {
	return &appsv1.DaemonSet{ObjectMeta: b.DaemonSet.ObjectMeta, Spec: appsv1.DaemonSetSpec{Template: *template}}
}

func (b *Binding) refOf(entry string) manifest.Ref {
	return snapshotOf(b.DaemonSet, entry, "").Source()
}
