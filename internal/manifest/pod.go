package manifest

import (
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Manifests contain no pods. API clients such as kubectl debug may create bare pods, and add ephemeral containers, labels and annotations
// to any pod. The rules for a DaemonSet's template apply to these pods too.

// validatePod checks a new pod, or the changes to an existing one.
func validatePod(pod, old *corev1.Pod) field.ErrorList {
	if old != nil {
		return validatePodUpdate(pod, old, field.NewPath("spec"))
	}
	metadata, path := field.NewPath("metadata"), field.NewPath("spec")
	spec := &pod.Spec
	errs := apivalidation.ValidateObjectMeta(&pod.ObjectMeta, true, apivalidation.NameIsDNSSubdomain, metadata)
	errs = append(errs, validateAppArmor(pod.Annotations, spec, metadata.Child("annotations"))...)
	errs = append(errs, validateDockerLike(pod.Annotations, spec, metadata.Child("annotations"))...)
	errs = append(errs, validatePodAnnotations(pod.Annotations, metadata.Child("annotations"))...)
	errs = append(errs, validatePodSpec(spec, path)...)
	errs = append(errs, oneOf(spec.RestartPolicy, path.Child("restartPolicy"), corev1.RestartPolicyAlways, corev1.RestartPolicyOnFailure, corev1.RestartPolicyNever)...)
	if metav1.GetControllerOf(pod) != nil {
		errs = append(errs, field.Forbidden(metadata.Child("ownerReferences"), "a pod with a controller cannot be created directly: a DaemonSet "+
			"creates its own pods"))
	}
	errs = append(errs, validateDeadline(spec.ActiveDeadlineSeconds, nil, path.Child("activeDeadlineSeconds"))...)
	if len(spec.EphemeralContainers) > 0 {
		errs = append(errs, field.Forbidden(path.Child("ephemeralContainers"), "cannot be set on create"))
	}
	refused, _ := checkPodSupport(pod)
	return append(errs, refused...)
}

// validatePodUpdate allows changes of a pod's labels and annotations, new ephemeral containers and an earlier deadline of a bare pod.
func validatePodUpdate(pod, old *corev1.Pod, path *field.Path) field.ErrorList {
	was, now := old.DeepCopy(), pod.DeepCopy()
	Default(was)
	now.Spec.EphemeralContainers, now.ManagedFields = was.Spec.EphemeralContainers, was.ManagedFields
	now.Labels, now.Annotations = was.Labels, was.Annotations
	if metav1.GetControllerOfNoCopy(old) == nil {
		now.Spec.ActiveDeadlineSeconds = was.Spec.ActiveDeadlineSeconds
	}
	if !apiequality.Semantic.DeepEqual(was, now) {
		return field.ErrorList{field.Forbidden(path, "pod updates may not change fields other than `metadata.labels`, `metadata.annotations`, "+
			"`spec.activeDeadlineSeconds` of a pod without a DaemonSet and, through their subresource, `spec.ephemeralContainers`: change the "+
			"pod's DaemonSet, or delete and recreate the pod")}
	}
	if errs := validateDeadline(pod.Spec.ActiveDeadlineSeconds, old.Spec.ActiveDeadlineSeconds, path.Child("activeDeadlineSeconds")); errs != nil {
		return errs
	}
	if profiles := appArmorAnnotations(old); !maps.Equal(profiles, appArmorAnnotations(pod)) {
		return field.ErrorList{field.Forbidden(field.NewPath("metadata", "annotations"), "may not add, remove or update AppArmor annotations")}
	}
	if errs := validateDockerLikeUpdate(pod, old); errs != nil {
		return errs
	}
	path = path.Child("ephemeralContainers")
	for _, c := range was.Spec.EphemeralContainers {
		same := func(o corev1.EphemeralContainer) bool { return apiequality.Semantic.DeepEqual(o, c) }
		if !slices.ContainsFunc(pod.Spec.EphemeralContainers, same) {
			return field.ErrorList{field.Forbidden(path, fmt.Sprintf("existing ephemeral container %q may not be changed or removed: it is removed "+
				"together with its pod", c.Name))}
		}
	}
	errs := append(validateEphemeral(&pod.Spec, path), validatePodAnnotations(pod.Annotations, field.NewPath("metadata", "annotations"))...)
	refused, _ := checkPodSupport(pod)
	return append(errs, refused...)
}

// validateDeadline checks activeDeadlineSeconds, which can be set and lowered, but not raised or removed.
func validateDeadline(seconds, old *int64, path *field.Path) field.ErrorList {
	switch {
	case seconds == nil && old != nil:
		return field.ErrorList{field.Forbidden(path, "cannot be removed once it is set")}
	case seconds == nil:
		return nil
	case *seconds < 1 || *seconds > math.MaxInt32:
		return field.ErrorList{field.Invalid(path, *seconds, validation.InclusiveRangeError(1, math.MaxInt32))}
	case old != nil && *seconds > *old:
		return field.ErrorList{field.Invalid(path, *seconds, fmt.Sprintf("cannot be increased: use at most %d", *old))}
	}
	return nil
}

// appArmorAnnotations returns the pod's annotations that select AppArmor profiles.
func appArmorAnnotations(pod *corev1.Pod) map[string]string {
	profiles := maps.Clone(pod.Annotations)
	maps.DeleteFunc(profiles, func(key, _ string) bool {
		return !strings.HasPrefix(key, corev1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix)
	})
	return profiles
}

func validateEphemeral(spec *corev1.PodSpec, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	volumes, _ := validateVolumes(spec.Volumes, nil) // errors are ignored: the pod exists already
	names, targets := sets.New[string](), sets.New[string]()
	for _, c := range spec.InitContainers {
		names.Insert(c.Name)
	}
	for _, c := range spec.Containers {
		names.Insert(c.Name)
		targets.Insert(c.Name)
	}
	for i, e := range spec.EphemeralContainers {
		at := path.Index(i)
		c := corev1.Container(e.EphemeralContainerCommon)
		errs = append(errs, validateContainer(&c, spec, volumes, names, at)...)
		for _, f := range []struct {
			name string
			set  bool
		}{
			{"ports", len(c.Ports) > 0},
			{"resources", !apiequality.Semantic.DeepEqual(c.Resources, corev1.ResourceRequirements{})},
			{"lifecycle", c.Lifecycle != nil},
			{"livenessProbe", c.LivenessProbe != nil},
			{"readinessProbe", c.ReadinessProbe != nil},
			{"startupProbe", c.StartupProbe != nil},
			{"restartPolicy", c.RestartPolicy != nil},
			{"restartPolicyRules", len(c.RestartPolicyRules) > 0},
		} {
			if f.set {
				errs = append(errs, field.Forbidden(at.Child(f.name), "cannot be set for an Ephemeral Container"))
			}
		}
		for j, m := range c.VolumeMounts {
			if m.SubPath != "" || m.SubPathExpr != "" {
				errs = append(errs, field.Forbidden(at.Child("volumeMounts").Index(j).Child("subPath"), "cannot be set for an Ephemeral Container"))
			}
		}
		if e.TargetContainerName != "" && !targets.Has(e.TargetContainerName) {
			errs = append(errs, field.NotFound(at.Child("targetContainerName"), e.TargetContainerName))
		}
	}
	return errs
}

// checkPodSupport checks a pod against the rules in support.go. If the pod has ephemeral containers, only they are new and are checked.
func checkPodSupport(pod *corev1.Pod) (field.ErrorList, []Warning) {
	e := supportChecker{pod: &pod.Spec, ref: RefOf(pod)}
	path := field.NewPath("spec")
	for i, c := range pod.Spec.EphemeralContainers {
		e.checkStruct(reflect.ValueOf(corev1.Container(c.EphemeralContainerCommon)), containerPath, path.Child("ephemeralContainers").Index(i))
	}
	if len(pod.Spec.EphemeralContainers) == 0 {
		e.checkStruct(reflect.ValueOf(pod.ObjectMeta), templatePath+".metadata", field.NewPath("metadata"))
		e.checkStruct(reflect.ValueOf(pod.Spec), podPath, path)
	}
	return e.refused, e.warnings
}
