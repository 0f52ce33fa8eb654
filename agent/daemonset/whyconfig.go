package daemonset

import (
	"slices"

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
