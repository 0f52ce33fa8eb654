package daemonset

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// unrecordedConfigHint returns the advice for pods that fail with a revision that they ran before, if the cause may be a ConfigMap that
// changed before the revision got its contents. Otherwise it returns "".
func (b whyBuilder) unrecordedConfigHint() string {
	last := len(b.history) - 1
	if last < 0 || !metav1.HasAnnotation(b.history[last].ObjectMeta, revisionmeta.AnnotationContents) {
		return ""
	}
	const advice = " changed, and their earlier contents cannot be restored, so fix them and apply them again"
	switch {
	case !b.usesSecrets():
		return "; only ConfigMaps" + advice
	case metav1.HasAnnotation(b.history[last].ObjectMeta, revisionmeta.AnnotationUnknown):
		return "; only ConfigMaps or Secrets" + advice
	}
	return ""
}

func (b whyBuilder) usesSecrets() bool {
	for part := range overrides.Parts(&b.ds.Spec.Template) {
		if slices.ContainsFunc(podspec.Configs(b.ds.Namespace, part), func(ref podspec.Ref) bool { return ref.Kind == "Secret" }) {
			return true
		}
	}
	return false
}

// describeUnversioned returns a remark on the ConfigMaps and Secrets that a new pod reads as they are now, because its revision does not
// include their contents; "" if there are none.
func (p *planner) describeUnversioned(revision string) string {
	i := slices.IndexFunc(p.view.History, func(r *appsv1.ControllerRevision) bool { return RevisionHash(r) == revision })
	if i < 0 {
		return ""
	}
	template, err := Template(p.view.History[i])
	if err != nil {
		return "" // the creation of the pod reports it
	}
	stored := revisionmeta.ContentsOf(p.view.History[i])
	var entries []string
	for part := range overrides.Parts(template) {
		for _, ref := range podspec.Configs(p.view.DaemonSet.Namespace, part) {
			entry := revisionmeta.EntryOf(ref.Kind, ref.Name)
			_, isStored := stored[entry]
			if !isStored && !slices.Contains(entries, entry) {
				entries = append(entries, entry)
			}
		}
	}
	if len(entries) == 0 {
		return ""
	}
	return "; the pod gets the current contents of " + revisionmeta.Describe(entries) + " before its wave begins, because earlier contents are not stored"
}
