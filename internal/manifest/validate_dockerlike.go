package manifest

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/spec/poddefaults"
)

// validateDockerLike checks the annotations of package dockerlike.
func validateDockerLike(annotations map[string]string, spec *corev1.PodSpec, path *field.Path) (errs field.ErrorList) {
	if _, err := dockerlike.Devices(annotations); err != nil {
		errs = append(errs, field.Invalid(path.Key(dockerlike.AnnotationDevices), annotations[dockerlike.AnnotationDevices], err.Error()))
	}
	if value, given := annotations[dockerlike.AnnotationCgroupNamespace]; given && !dockerlike.HasHostCgroupNamespace(annotations) {
		errs = append(errs, field.NotSupported(path.Key(dockerlike.AnnotationCgroupNamespace), value, []string{dockerlike.HostNamespace}))
	}
	if _, err := dockerlike.Ulimits(annotations); err != nil {
		errs = append(errs, field.Invalid(path.Key(dockerlike.AnnotationUlimits), annotations[dockerlike.AnnotationUlimits], err.Error()))
	}
	if _, err := dockerlike.PidsLimit(annotations); err != nil {
		errs = append(errs, field.Invalid(path.Key(dockerlike.AnnotationPidsLimit), annotations[dockerlike.AnnotationPidsLimit], err.Error()))
	}
	errs = append(errs, validateDockerDefaults(annotations, path)...)
	for _, target := range dockerlike.MountsWithoutSubmounts(annotations) {
		if !slices.ContainsFunc(spec.Containers, mountsAt(target)) {
			errs = append(errs, field.Invalid(path.Key(dockerlike.AnnotationWithoutSubmounts), target, "must be the mountPath of a container"))
		}
	}
	for _, name := range dockerlike.TmpfsVolumes(annotations) {
		at := path.Key(dockerlike.AnnotationTmpfs)
		if dir := volumeNamed(spec, name).EmptyDir; dir == nil || dir.Medium != corev1.StorageMediumMemory {
			errs = append(errs, field.Invalid(at, name, "must be the name of an emptyDir volume with medium: Memory"))
		} else if slices.ContainsFunc(slices.Concat(spec.InitContainers, spec.Containers), needsPathOf(name)) {
			errs = append(errs, field.Invalid(at, name, "cannot be mounted with a subPath, or by a program of the host; remove the name"))
		}
	}
	for _, name := range dockerlike.VolumesThatMustExist(annotations) {
		if host := volumeNamed(spec, name).HostPath; host == nil || ptr.Deref(host.Type, corev1.HostPathUnset) != corev1.HostPathUnset {
			errs = append(errs, field.Invalid(path.Key(dockerlike.AnnotationMustExist), name, "must be the name of a hostPath volume without a type"))
		}
	}
	return errs
}

// validateDockerDefaults checks the annotation for Docker's defaults, and those that change these defaults.
func validateDockerDefaults(annotations map[string]string, path *field.Path) (errs field.ErrorList) {
	if value, given := annotations[dockerlike.AnnotationDefaults]; given && !dockerlike.HasDefaults(annotations) {
		errs = append(errs, field.NotSupported(path.Key(dockerlike.AnnotationDefaults), value, []string{dockerlike.DockerDefaults}))
	}
	if value, given := annotations[dockerlike.AnnotationPodAPI]; given && value != "true" && value != "false" {
		errs = append(errs, field.NotSupported(path.Key(dockerlike.AnnotationPodAPI), value, []string{"true", "false"}))
	}

	value, given := annotations[dockerlike.AnnotationHealthCheck]
	if _, err := dockerlike.ScheduleOf(annotations); err != nil {
		errs = append(errs, field.Invalid(path.Key(dockerlike.AnnotationHealthCheck), value, err.Error()))
	} else if given && !dockerlike.HasDefaults(annotations) {
		advice := "needs the annotation " + dockerlike.AnnotationDefaults + ": " + dockerlike.DockerDefaults + "; add that, or use a readinessProbe"
		errs = append(errs, field.Invalid(path.Key(dockerlike.AnnotationHealthCheck), value, advice))
	}
	return errs
}

// mountsAt returns whether a container has a mount at a path.
func mountsAt(target string) func(corev1.Container) bool {
	return func(c corev1.Container) bool {
		return slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.MountPath == target })
	}
}

// needsPathOf returns whether a container mounts a volume in a way that needs a directory on the host.
func needsPathOf(volume string) func(corev1.Container) bool {
	return func(c corev1.Container) bool {
		return slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool {
			return m.Name == volume && (m.SubPath+m.SubPathExpr != "" || c.Image == poddefaults.HostImage)
		})
	}
}

// validateDockerLikeUpdate treats these annotations like the spec of a pod. Operators and daemons may annotate a pod, but must not give it
// access to the host.
func validateDockerLikeUpdate(pod, old *corev1.Pod) (errs field.ErrorList) {
	for _, key := range dockerlike.Differing(pod.Annotations, old.Annotations) {
		errs = append(errs, field.Forbidden(field.NewPath("metadata", "annotations").Key(key), "cannot be changed on a pod: change the pod "+
			"template of its DaemonSet, or recreate the pod"))
	}
	return errs
}
