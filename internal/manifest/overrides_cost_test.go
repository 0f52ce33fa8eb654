package manifest

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/spec/overrides"
)

// These patch a container. The first merges one variable, and the others merge a whole list of the template.
const (
	patchOneVariable = "env: [{name: RACK, value: r}]"
	patchOrder       = "$setElementOrder/env: [{name: V1}]"
	patchOneMount    = "volumeMounts: [{name: v, mountPath: /more}]"
)

// withOverridesOfAList returns a DaemonSet whose container has that many items in the list that the patch changes.
func withOverridesOfAList(count, items int, patch string) *appsv1.DaemonSet {
	var list strings.Builder
	for i := range count {
		fmt.Fprintf(&list, "- {nodes: rack=r%d, spec: {containers: [{name: a, %s}]}}\n", i, patch)
	}
	c, labels := corev1.Container{Name: "a", Image: "a:1"}, map[string]string{"app": "a"}
	for i := range items {
		if patch == patchOneMount {
			c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "v", MountPath: fmt.Sprint("/m", i)})
		} else {
			c.Env = append(c.Env, corev1.EnvVar{Name: fmt.Sprint("V", i), Value: "value"})
		}
	}
	ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Name: "a", Namespace: "default"}, Spec: appsv1.DaemonSetSpec{
		Selector: &metav1.LabelSelector{MatchLabels: labels},
		Template: corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels, Annotations: map[string]string{overrides.Annotation: list.String()}},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{c}, Volumes: []corev1.Volume{{Name: "v"}}},
		},
	}}
	Default(ds)
	return ds
}

func TestCostlyOverridesAreRefused(t *testing.T) {
	for patch, refused := range map[string]bool{patchOneVariable: false, patchOrder: true, patchOneMount: true} {
		ds := withOverridesOfAList(2, 1600, patch)
		got := refusals(ds, nil)
		if len(got) > 0 != refused || refused && !strings.Contains(got[0], "[1].spec: Invalid value: the overrides up to this one merge too many") {
			t.Errorf("%s: the errors are %s", patch, got)
		}
		if patch == patchOrder && len(refusals(ds, ds)) > 0 {
			t.Errorf("a stored DaemonSet is refused: %s", refusals(ds, ds))
		}
	}
}

func TestCostlyOverridesOfAJobAreRefused(t *testing.T) {
	template := withOverridesOfAList(2, 1600, patchOneMount).Spec.Template
	template.Spec.RestartPolicy = corev1.RestartPolicyNever
	j := &batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{Name: "a", Namespace: "default", Annotations: map[string]string{job.AnnotationRunOn: job.RunOnEveryHost}},
		Spec:       batchv1.JobSpec{Template: template},
	}
	Default(j)
	if got := refusals(j, nil); len(got) != 1 || !strings.Contains(got[0], "merge too many") {
		t.Errorf("the errors are %s", got)
	}
	if got := refusals(j, j); len(got) > 0 {
		t.Errorf("a stored Job is refused: %s", got)
	}
}

// BenchmarkValidateOverrides renders equally many variables in the first two cases, so their times are similar if the cost is linear. The
// other cases are at the limit.
func BenchmarkValidateOverrides(b *testing.B) {
	for _, size := range []struct {
		overrides, items int
		patch            string
	}{{250, 300, patchOneVariable}, {25, 3000, patchOneVariable}, {250, 140, patchOneMount}, {1, 2200, patchOrder}} {
		ds := withOverridesOfAList(size.overrides, size.items, size.patch)
		b.Run(fmt.Sprintf("%dx%d", size.overrides, size.items), func(b *testing.B) {
			for b.Loop() {
				if errs := ValidateOverrides(ds); len(errs) > 0 {
					b.Fatal(errs)
				}
			}
		})
	}
}
