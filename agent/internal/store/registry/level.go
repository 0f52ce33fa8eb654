package registry

import (
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/spec/dockerlike"
)

// checkLevel refuses a change that hosts of the last release would ignore. was is the stored object, or nil.
func checkLevel(level uint, object, was manifest.Object) error {
	if fleetlevel.Level13.EnabledAt(level) {
		return nil
	}
	for _, key := range dockerlike.Restrictions {
		if value := templateAnnotations(object)[key]; value != "" && value != templateAnnotations(was)[key] {
			path := field.NewPath("spec", "template", "metadata", "annotations").Key(key)
			problem := field.Forbidden(path, "hosts with release 1.4.0 would ignore this annotation: upgrade all hosts, and run picket finish-upgrade")
			return apierrors.NewInvalid(object.GetObjectKind().GroupVersionKind().GroupKind(), object.GetName(), field.ErrorList{problem})
		}
	}
	return nil
}

func templateAnnotations(object manifest.Object) map[string]string {
	switch workload := object.(type) {
	case *appsv1.DaemonSet:
		return workload.Spec.Template.Annotations
	case *batchv1.Job:
		return workload.Spec.Template.Annotations
	}
	return nil
}
