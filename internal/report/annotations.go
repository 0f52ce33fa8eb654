package report

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/manifest"
)

// addUncheckedAnnotations reports the template annotations that only a door of an earlier release accepts. Their pods look healthy and
// updated. Without a level it reports nothing: the dashboard builds its report too often to render every override.
func (s *Status) addUncheckedAnnotations(ds *appsv1.DaemonSet, level *fleetlevel.Status) {
	annotation := manifest.AnnotationNeedingUpgrade(ds)
	if level == nil || annotation == "" {
		return
	}
	name := ds.Namespace + "/" + ds.Name
	if !fleetlevel.Level7.EnabledAt(level.Level) {
		s.add(Problem{
			DaemonSet: name, Reason: "UpgradeRequired", Command: "picket finish-upgrade  # when all hosts run this release",
			Message: fmt.Sprintf("earlier releases ignore the annotation %s, and %s", annotation, level.Unfinished()),
		})
	}
	ds = ds.DeepCopy()
	manifest.Default(ds)
	if errs := manifest.ValidateOverrides(ds); len(errs) > 0 {
		s.add(Problem{DaemonSet: name, Reason: "InvalidOverrides", Message: errs[0].Error(), Command: "picket edit ds/" + ds.Name + NamespaceFlag(ds.Namespace)})
	}
}
