package manifest

import (
	nodev1 "k8s.io/api/node/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

const noOverhead = "pod overhead is not reserved: add it to the containers' resources"

// validateRuntimeClass validates the handler. old is nil on create.
func validateRuntimeClass(class, old *nodev1.RuntimeClass) (errs field.ErrorList) {
	path := field.NewPath("handler")
	if class.Handler == "" {
		return field.ErrorList{field.Required(path, "must be the name of a runtime in containerd's configuration")}
	}
	for _, text := range apivalidation.NameIsDNSLabel(class.Handler, false) {
		errs = append(errs, field.Invalid(path, class.Handler, text))
	}
	if old != nil {
		errs = append(errs, apivalidation.ValidateImmutableField(class.Handler, old.Handler, path)...)
	}
	return errs
}

// runtimeClassWarnings lists the fields that Kubernetes copies into the pods of a class. picket does not.
func runtimeClassWarnings(class *nodev1.RuntimeClass) []Warning {
	d := linter{ref: RefOf(class)}
	if class.Overhead != nil && len(class.Overhead.PodFixed) > 0 {
		d.warn(field.NewPath("overhead"), noOverhead)
	}
	if s := class.Scheduling; s != nil && len(s.NodeSelector) > 0 {
		d.warn(field.NewPath("scheduling", "nodeSelector"), "this selector is not applied to pods: add it to the pod template")
	}
	if s := class.Scheduling; s != nil && len(s.Tolerations) > 0 {
		d.warn(field.NewPath("scheduling", "tolerations"), "these tolerations are not added to pods: add them to the pod template")
	}
	return d.warnings
}
