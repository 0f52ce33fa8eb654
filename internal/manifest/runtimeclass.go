package manifest

import (
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/internal/spec/poddefaults"
)

// validateRuntimeClass validates the handler, and the fields that are copied into pods. old is nil on create.
func validateRuntimeClass(class, old *nodev1.RuntimeClass) (errs field.ErrorList) {
	path := field.NewPath("handler")
	if class.Handler == "" {
		return field.ErrorList{field.Required(path, "must be the name of a runtime in containerd's configuration")}
	}
	for _, text := range apivalidation.NameIsDNSLabel(class.Handler, false) {
		errs = append(errs, field.Invalid(path, class.Handler, text))
	}
	if class.Overhead != nil {
		errs = append(errs, validateResources(&corev1.ResourceRequirements{Limits: class.Overhead.PodFixed}, field.NewPath("overhead"))...)
	}
	if s := class.Scheduling; s != nil {
		errs = append(errs, metavalidation.ValidateLabels(s.NodeSelector, field.NewPath("scheduling", "nodeSelector"))...)
		errs = append(errs, validateTolerations(s.Tolerations, field.NewPath("scheduling", "tolerations"))...)
	}
	if old != nil {
		errs = append(errs, apivalidation.ValidateImmutableField(class.Handler, old.Handler, path)...)
	}
	return errs
}

// runtimeClassWarnings lists the fields that Kubernetes copies into all pods of a class, and picket only into standalone pods.
func runtimeClassWarnings(class *nodev1.RuntimeClass) []Warning {
	d := linter{ref: RefOf(class)}
	if s := class.Scheduling; s != nil && len(s.NodeSelector) > 0 {
		d.warn(field.NewPath("scheduling", "nodeSelector"), "this selector is not applied to DaemonSets: add it to the pod template")
	}
	if s := class.Scheduling; s != nil && len(s.Tolerations) > 0 {
		d.warn(field.NewPath("scheduling", "tolerations"), "these tolerations are not added to DaemonSets: add them to the pod template")
	}
	return d.warnings
}

// PodOverhead returns the spec.overhead of the pods of a class. class may be nil.
func PodOverhead(class *nodev1.RuntimeClass) corev1.ResourceList {
	if class == nil || class.Overhead == nil {
		return nil
	}
	overhead := class.Overhead.PodFixed.DeepCopy()
	poddefaults.RoundUp(overhead)
	return overhead
}

// ApplyRuntimeClass adds the overhead, node selector and tolerations of a class to a new standalone pod. It returns an error if the pod
// contradicts the class.
func ApplyRuntimeClass(spec *corev1.PodSpec, class *nodev1.RuntimeClass) error {
	overhead := PodOverhead(class)
	if len(spec.Overhead) > 0 && !equality.Semantic.DeepEqual(spec.Overhead, overhead) {
		return errors.New("spec.overhead differs from the overhead of the pod's RuntimeClass: remove the field")
	}
	spec.Overhead = overhead
	if class.Scheduling == nil {
		return nil
	}
	selector := class.Scheduling.NodeSelector
	if labels.Conflicts(spec.NodeSelector, selector) {
		return fmt.Errorf("spec.nodeSelector conflicts with the selector %s of RuntimeClass %q: change one of them", labels.Set(selector), class.Name)
	}
	if len(selector) > 0 {
		spec.NodeSelector = labels.Merge(spec.NodeSelector, selector)
	}
	for _, t := range class.Scheduling.Tolerations {
		if !slices.ContainsFunc(spec.Tolerations, func(own corev1.Toleration) bool { return equality.Semantic.DeepEqual(own, t) }) {
			spec.Tolerations = append(spec.Tolerations, *t.DeepCopy())
		}
	}
	return nil
}
