package api

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

func TestAUsersDecisionCancelsAConcurrentReturn(t *testing.T) {
	version := func(image string, annotations map[string]string) *appsv1.DaemonSet {
		ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Annotations: annotations}}
		ds.Spec.Template.Spec.Containers = []corev1.Container{{Image: image}}
		return ds
	}
	base := version("restored", map[string]string{revisionmeta.AnnotationFailed: "abc"})
	returned := version("failed", map[string]string{protect.AnnotationCopy: protect.Copy{Returned: true}.String()})
	for name, tc := range map[string]struct {
		other *appsv1.DaemonSet
		stays bool
	}{
		"a correction": {version("corrected", nil), false}, "an acceptance": {version("restored", nil), false},
		"an unrelated write": {base, true}, "another door's return": {returned, true},
	} {
		got := withoutObsoleteRollback(base, returned, tc.other).(*appsv1.DaemonSet)
		if image := got.Spec.Template.Spec.Containers[0].Image; (image == "failed") != tc.stays || protect.HasReturned(got.Annotations) != tc.stays {
			t.Errorf("beside %s: image %s, annotations %v", name, image, got.Annotations)
		}
	}
}
