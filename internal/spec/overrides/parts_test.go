package overrides

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestCanClaim(t *testing.T) {
	set := Of(&corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{Annotation: `
- {nodes: fixed-zone=dmz, spec: {}}
- {nodes: "fixed-role=db,disk=ssd", spec: {}}
- {nodes: gpu, spec: {}}
`}}})
	for _, c := range []struct {
		labels map[string]string
		want   [5]bool
	}{
		{nil, [5]bool{true, false, false, true}},
		{map[string]string{"fixed-role": "db"}, [5]bool{true, false, true, true}},
		{map[string]string{"fixed-zone": "dmz", "fixed-role": "db", "gpu": ""}, [5]bool{false, true}},
	} {
		for i, want := range c.want {
			if got := set.CanClaim(i, c.labels, func(key string) bool { return strings.HasPrefix(key, "fixed-") }); got != want {
				t.Errorf("labels %v, override %d: got %t", c.labels, i, got)
			}
		}
	}
}
