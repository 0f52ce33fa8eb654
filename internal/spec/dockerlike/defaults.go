package dockerlike

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

const (
	// AnnotationDefaults gives a pod Docker's defaults in place of those of Kubernetes. DockerDefaults is the only value.
	AnnotationDefaults = "picket.io/runs-like"
	// AnnotationPodAPI with the value "true" gives a pod with Docker's defaults the pod API, and the variables of Services.
	AnnotationPodAPI = "picket.io/pod-api"
	// AnnotationWithoutSubmounts lists the paths in the containers, separated by commas, whose mounts omit what the host has mounted below
	// their source.
	AnnotationWithoutSubmounts = "picket.io/without-submounts"

	DockerDefaults = "Docker"
)

// HasDefaults reports whether a pod or a template with these annotations has Docker's defaults.
func HasDefaults(annotations map[string]string) bool {
	return annotations[AnnotationDefaults] == DockerDefaults
}

// AppliesTo reports whether a container of a pod has Docker's defaults. Init containers and debug containers never have them.
func AppliesTo(pod *corev1.Pod, container string) bool {
	return HasDefaults(pod.Annotations) && slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool { return c.Name == container })
}

// HasInit reports whether the pod's container runs below an init process, as with docker run --init. That is what a shared process
// namespace means if there is no container to share it with.
func HasInit(pod *corev1.Pod) bool {
	isShared := pod.Spec.ShareProcessNamespace != nil && *pod.Spec.ShareProcessNamespace
	return isShared && HasDefaults(pod.Annotations) && len(pod.Spec.Containers) == 1 && len(pod.Spec.InitContainers) == 0
}

// AsksForPodAPI reports whether AnnotationPodAPI is set.
func AsksForPodAPI(annotations map[string]string) bool {
	return annotations[AnnotationPodAPI] == "true"
}

// MountsWithoutSubmounts returns the paths in AnnotationWithoutSubmounts.
func MountsWithoutSubmounts(annotations map[string]string) []string {
	return itemsOf(annotations, AnnotationWithoutSubmounts)
}
