package manifest

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/overrides"
)

// BenchmarkValidateOverrides has the same number of rendered variables in each case, so the times are similar if the cost is linear.
func BenchmarkValidateOverrides(b *testing.B) {
	for _, size := range []struct{ overrides, variables int }{{250, 300}, {25, 3000}} {
		var list strings.Builder
		for i := range size.overrides {
			fmt.Fprintf(&list, "- {nodes: rack=r%d, spec: {containers: [{name: a, env: [{name: RACK, value: r%[1]d}]}]}}\n", i)
		}
		c, labels := corev1.Container{Name: "a", Image: "a:1"}, map[string]string{"app": "a"}
		for i := range size.variables {
			c.Env = append(c.Env, corev1.EnvVar{Name: fmt.Sprint("V", i), Value: "value"})
		}
		ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Name: "a", Namespace: "default"}, Spec: appsv1.DaemonSetSpec{
			Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels, Annotations: map[string]string{overrides.Annotation: list.String()}},
				Spec:       corev1.PodSpec{Containers: []corev1.Container{c}},
			},
		}}
		Default(ds)
		b.Run(fmt.Sprintf("%dx%d", size.overrides, size.variables), func(b *testing.B) {
			for b.Loop() {
				if errs := ValidateOverrides(ds); len(errs) > 0 {
					b.Fatal(errs)
				}
			}
		})
	}
}
