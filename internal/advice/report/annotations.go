package report

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/overrides"
)

// addUncheckedAnnotations reports the template annotations that only a door of an earlier release accepts. Their pods look healthy and
// updated. Without a level it reports nothing.
func (s *Status) addUncheckedAnnotations(ds DaemonSet, level *fleetlevel.Status) {
	annotation := manifest.AnnotationNeedingUpgrade(ds.DaemonSet)
	if level == nil || annotation == "" {
		return
	}
	name := ds.Namespace + "/" + ds.Name
	if !fleetlevel.Level7.EnabledAt(level.Level) {
		s.add(Problem{
			DaemonSet: name, Reason: reasons.UpgradeRequired, Command: "picket finish-upgrade  # when all hosts run this release",
			Message: fmt.Sprintf("earlier releases ignore the annotation %s, and %s", annotation, level.Unfinished()),
		})
	}
	if ds.ValidOverrides {
		return
	}
	if err := ValidateOverrides(ds.DaemonSet); err != nil {
		s.add(Problem{DaemonSet: name, Reason: reasons.InvalidOverrides, Message: err.Error(), Command: "picket edit ds/" + ds.Name + NamespaceFlag(ds.Namespace)})
	}
}

// ValidateOverrides returns the first error in the overrides of a stored daemon set. It renders every override, unless that could take
// minutes. A host that cannot render its own override reports that anyway.
func ValidateOverrides(ds *appsv1.DaemonSet) error {
	if overrides.IsCostly(&ds.Spec.Template) {
		return nil
	}
	ds = ds.DeepCopy()
	manifest.Default(ds)
	if errs := manifest.ValidateOverrides(ds); len(errs) > 0 {
		return errs[0]
	}
	return nil
}
