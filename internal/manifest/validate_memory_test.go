package manifest

import (
	"strings"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestBoundsInMemory(t *testing.T) {
	about := func(bytes int) metav1.ObjectMeta {
		return metav1.ObjectMeta{Namespace: "default", Name: "a", Annotations: map[string]string{"a": strings.Repeat("x", bytes)}}
	}
	for _, tt := range []struct {
		obj  Object
		want string
	}{
		{&coordinationv1.Lease{ObjectMeta: about(1900)}, ""},
		{&coordinationv1.Lease{ObjectMeta: about(2048)}, "may not be more than 2048 bytes"},
		{&corev1.Event{ObjectMeta: about(3800)}, ""},
		{&corev1.Event{ObjectMeta: about(4096)}, "may not be more than 4096 bytes"},
	} {
		errs := Validate(tt.obj, nil).ToAggregate()
		if tt.want == "" && errs != nil || tt.want != "" && (errs == nil || !strings.Contains(errs.Error(), tt.want)) {
			t.Errorf("%T: %v, want %q", tt.obj, errs, tt.want)
		}
	}
}
