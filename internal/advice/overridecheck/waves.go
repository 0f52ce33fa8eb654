package overridecheck

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/protect"
)

// untouchedFirstWave warns if a change replaces pods, but none in the first wave. An empty first wave has its own warning.
func untouchedFirstWave(before, after *appsv1.DaemonSet, placed []*corev1.Node) []Warning {
	waves := daemonset.WavesOf(after)
	if before == nil || waves == nil || equality.Semantic.DeepEqual(before.Spec.Template, after.Spec.Template) {
		return nil
	}
	if protect.CanaryCount(after.Annotations) > 0 {
		return nil // the door chooses hosts whose pods change
	}
	if overrides.IsCostly(&before.Spec.Template) || overrides.IsCostly(&after.Spec.Template) {
		return nil
	}
	ignorePlacement := ignoresPlacement(before) || ignoresPlacement(after)
	old, current := newVariants(before, ignorePlacement), newVariants(after, ignorePlacement)
	hasCanary, changed := false, []string{}
	for _, node := range placed {
		isCanary, existed := daemonset.WaveOf(waves, node.Labels) == 1, daemonset.Place(before, node).ShouldRun
		switch same := existed && old.samePod(current, node); {
		case isCanary && !same:
			return nil
		case isCanary:
			hasCanary = true
		case existed && !same:
			changed = append(changed, node.Name)
		}
	}
	if !hasCanary || len(changed) == 0 {
		return nil
	}
	text := fmt.Sprintf("the first wave (%s) does not test this change: none of its pods changes, only those on %s; add one of these hosts to the first wave",
		waves[0].Selector, daemonset.Named(changed))
	return []Warning{{field.NewPath("metadata", "annotations").Key(protect.Waves).String(), text}}
}

func ignoresPlacement(ds *appsv1.DaemonSet) bool {
	return ds.Spec.Template.Annotations[daemonset.AnnotationRestartOnPlacement] == "false"
}

// variants renders each override of a template at most once.
type variants struct {
	template *corev1.PodTemplateSpec
	set      *overrides.Set
	rendered map[int]*corev1.PodTemplateSpec
}

func newVariants(ds *appsv1.DaemonSet, ignorePlacement bool) *variants {
	template := ds.Spec.Template.DeepCopy()
	delete(template.Annotations, overrides.AnnotationFromNode)
	delete(template.Annotations, daemonset.AnnotationRestartOnPlacement)
	if ignorePlacement {
		podspec.CopyPlacement(&template.Spec, &corev1.PodSpec{})
	}
	return &variants{template: template, set: overrides.Of(&ds.Spec.Template), rendered: map[int]*corev1.PodTemplateSpec{}}
}

// podOf returns a host's pod without the settings whose change restarts nothing.
func (v *variants) podOf(node *corev1.Node) corev1.PodTemplateSpec {
	i := v.set.Match(node.Labels)
	if v.rendered[i] == nil {
		variant, err := v.set.Render(v.template, i)
		if err != nil {
			variant = v.template // an earlier release has stored an invalid override
		}
		v.rendered[i] = variant
	}
	pod := corev1.PodTemplateSpec{ObjectMeta: *v.rendered[i].ObjectMeta.DeepCopy(), Spec: v.rendered[i].Spec}
	v.set.CopyFromNode(&pod.ObjectMeta, &node.ObjectMeta)
	return pod
}

func (v *variants) samePod(other *variants, node *corev1.Node) bool {
	return equality.Semantic.DeepEqual(v.podOf(node), other.podOf(node))
}
