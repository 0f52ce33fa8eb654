package report

import (
	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/overrides"
)

// addInvalidOverrides reports overrides that were stored before doors checked them. Their pods look healthy and updated.
func (s *Status) addInvalidOverrides(ds DaemonSet) {
	if ds.ValidOverrides {
		return
	}
	name := ds.Namespace + "/" + ds.Name
	if err := ValidateOverrides(ds.DaemonSet); err != nil {
		s.add(Problem{DaemonSet: name, Reason: reasons.InvalidOverrides, Message: err.Error(), Command: "picket edit ds/" + ds.Name + NamespaceFlag(ds.Namespace)})
	}
}

// ValidateOverrides returns the first error in the overrides of a stored daemon set. It renders every override, unless that could take
// minutes. A host that cannot render its own override reports that anyway.
func ValidateOverrides(ds *appsv1.DaemonSet) error {
	annotations := ds.Spec.Template.Annotations
	hasOverrides := annotations[overrides.Annotation] != "" || annotations[overrides.AnnotationFromNode] != ""
	if !hasOverrides || overrides.IsCostly(&ds.Spec.Template) {
		return nil
	}
	ds = ds.DeepCopy()
	manifest.Default(ds)
	if errs := manifest.ValidateOverrides(ds); len(errs) > 0 {
		return errs[0]
	}
	return nil
}
