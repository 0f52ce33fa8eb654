package manifest

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/labels"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/project"
)

// Validate checks a defaulted object with Kubernetes' rules, paths and texts. It also refuses fields that picket can neither honour
// nor ignore (see support.go). old is the object that obj replaces, nil on create.
func Validate(obj, old Object) field.ErrorList {
	switch o := obj.(type) {
	case *corev1.Pod:
		was, _ := old.(*corev1.Pod)
		return validatePod(o, was)
	case *corev1.Event:
		return validateEvent(o)
	case *coordinationv1.Lease:
		return validateLease(o)
	}
	k := kindOf(obj)
	metadata := field.NewPath("metadata")
	errs := apivalidation.ValidateObjectMetaAccessor(obj, k.namespaced, nameRule(k), metadata)
	if old != nil {
		errs = append(errs, apivalidation.ValidateImmutableField(obj.GetName(), old.GetName(), metadata.Child("name"))...)
		errs = append(errs, apivalidation.ValidateImmutableField(obj.GetNamespace(), old.GetNamespace(), metadata.Child("namespace"))...)
		if err := project.CheckTakeover(obj, old); err != nil {
			errs = append(errs, field.Forbidden(metadata.Child("labels").Key(project.Label), err.Error()))
		}
	}
	return append(errs, k.funcs.errorsOf(obj, old)...)
}

// validateDaemonSetWrite validates a DaemonSet with its annotations and overrides. old is nil on create.
func validateDaemonSetWrite(ds, old *appsv1.DaemonSet) (errs field.ErrorList) {
	if old != nil {
		errs = append(errs, apivalidation.ValidateImmutableField(ds.Spec.Selector, old.Spec.Selector, field.NewPath("spec", "selector"))...)
	}
	errs = append(errs, validateAnnotations(ds, field.NewPath("metadata", "annotations"))...)
	errs = append(errs, validateWithSupport(ds)...)
	return append(errs, validateOverridesWrite(ds, old, validateWithSupport)...)
}

// firstErrors returns the message of an error that may aggregate thousands of others.
func firstErrors(err error) string {
	const shown = 10
	all := utilerrors.Flatten(utilerrors.NewAggregate([]error{err})).Errors()
	return utilerrors.NewAggregate(all[:min(len(all), shown)]).Error()
}

func nameRule(k kind) apivalidation.ValidateNameFunc {
	switch {
	case k.name == KindNamespace:
		return apivalidation.ValidateNamespaceName
	case k.gv == rbacv1.SchemeGroupVersion: // "system:node-proxier"
		return func(name string, _ bool) []string { return content.IsPathSegmentName(name) }
	}
	return apivalidation.NameIsDNSSubdomain
}

func validateDaemonSet(ds *appsv1.DaemonSet) field.ErrorList {
	spec, path := &ds.Spec, field.NewPath("spec")
	errs := validateSelector(spec, path)
	template := path.Child("template")
	errs = append(errs, validateTemplate(&spec.Template, template)...)
	pod := template.Child("spec")
	if policy := spec.Template.Spec.RestartPolicy; policy != corev1.RestartPolicyAlways {
		errs = append(errs, field.NotSupported(pod.Child("restartPolicy"), policy, []corev1.RestartPolicy{corev1.RestartPolicyAlways}))
	}
	if spec.Template.Spec.ActiveDeadlineSeconds != nil {
		errs = append(errs, field.Forbidden(pod.Child("activeDeadlineSeconds"), "activeDeadlineSeconds in DaemonSet is not Supported"))
	}
	errs = append(errs, apivalidation.ValidateNonnegativeField(int64(spec.MinReadySeconds), path.Child("minReadySeconds"))...)
	if limit := spec.RevisionHistoryLimit; limit != nil {
		errs = append(errs, apivalidation.ValidateNonnegativeField(int64(*limit), path.Child("revisionHistoryLimit"))...)
	}
	errs = append(errs, validateUpdateStrategy(&spec.UpdateStrategy, path.Child("updateStrategy"))...)
	return append(errs, validateSurgePorts(spec, pod)...)
}

func validateSelector(spec *appsv1.DaemonSetSpec, path *field.Path) field.ErrorList {
	at := path.Child("selector")
	if spec.Selector == nil {
		return field.ErrorList{field.Required(at, "")}
	}
	errs := metavalidation.ValidateLabelSelector(spec.Selector, metavalidation.LabelSelectorValidationOptions{}, at)
	if len(spec.Selector.MatchLabels)+len(spec.Selector.MatchExpressions) == 0 {
		return append(errs, field.Invalid(at, spec.Selector, "empty selector is invalid for daemonset"))
	}
	selector, err := metav1.LabelSelectorAsSelector(spec.Selector)
	if err != nil {
		return append(errs, field.Invalid(at, spec.Selector, firstErrors(err)))
	}
	if !selector.Matches(labels.Set(spec.Template.Labels)) {
		errs = append(errs, field.Invalid(path.Child("template", "metadata", "labels"), spec.Template.Labels, "`selector` does not match template `labels`"))
	}
	return errs
}

func validateUpdateStrategy(s *appsv1.DaemonSetUpdateStrategy, path *field.Path) field.ErrorList {
	switch s.Type {
	case appsv1.OnDeleteDaemonSetStrategyType:
		return nil
	case appsv1.RollingUpdateDaemonSetStrategyType:
	default:
		return field.ErrorList{field.NotSupported(path.Child("type"), s.Type,
			[]appsv1.DaemonSetUpdateStrategyType{appsv1.RollingUpdateDaemonSetStrategyType, appsv1.OnDeleteDaemonSetStrategyType})}
	}
	path = path.Child("rollingUpdate")
	if s.RollingUpdate == nil {
		return field.ErrorList{field.Required(path, "")}
	}
	unavailable, surge := s.RollingUpdate.MaxUnavailable, s.RollingUpdate.MaxSurge
	errs := validateIntOrPercent(unavailable, path.Child("maxUnavailable"))
	errs = append(errs, validateIntOrPercent(surge, path.Child("maxSurge"))...)
	switch hasUnavailable, hasSurge := isNonZero(unavailable), isNonZero(surge); {
	case hasUnavailable && hasSurge:
		errs = append(errs, field.Invalid(path.Child("maxSurge"), surge, "may not be set when maxUnavailable is non-zero"))
	case !hasUnavailable && !hasSurge:
		errs = append(errs, field.Required(path.Child("maxUnavailable"), "cannot be 0 when maxSurge is 0"))
	}
	return errs
}

func isNonZero(v *intstr.IntOrString) bool {
	if v == nil {
		return false
	}
	n, err := intstr.GetScaledValueFromIntOrPercent(v, 100, true)
	return err == nil && n != 0
}

func validateIntOrPercent(v *intstr.IntOrString, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	switch {
	case v == nil:
	case v.Type == intstr.Int:
		errs = apivalidation.ValidateNonnegativeField(int64(v.IntVal), path)
	default:
		errs = invalidErrors(path, v, validation.IsValidPercent(v.StrVal))
		if n, err := intstr.GetScaledValueFromIntOrPercent(v, 100, true); err == nil && n > 100 {
			errs = append(errs, field.Invalid(path, v, "must not be greater than 100%"))
		}
	}
	return errs
}

// validateSurgePorts is a rule of picket's own: while the old pod runs, the new one could never bind the same port, and the rollout
// would not finish.
func validateSurgePorts(spec *appsv1.DaemonSetSpec, pod *field.Path) field.ErrorList {
	u := spec.UpdateStrategy.RollingUpdate
	if u == nil || !isNonZero(u.MaxSurge) || spec.UpdateStrategy.Type != appsv1.RollingUpdateDaemonSetStrategyType {
		return nil
	}
	var errs field.ErrorList
	refuse := func(c *corev1.Container, path *field.Path) {
		for i, port := range c.Ports {
			number, name := port.HostPort, "hostPort"
			if spec.Template.Spec.HostNetwork && number == 0 {
				number, name = port.ContainerPort, "containerPort"
			}
			if number != 0 {
				errs = append(errs, field.Forbidden(path.Child("ports").Index(i).Child(name), fmt.Sprintf(
					"host port %d cannot be bound twice, so an update with maxSurge would never finish: use maxUnavailable, or remove the host port", number)))
			}
		}
	}
	for i := range spec.Template.Spec.InitContainers {
		if c := &spec.Template.Spec.InitContainers[i]; podspec.IsSidecar(c) {
			refuse(c, pod.Child("initContainers").Index(i))
		}
	}
	for i := range spec.Template.Spec.Containers {
		refuse(&spec.Template.Spec.Containers[i], pod.Child("containers").Index(i))
	}
	return errs
}
