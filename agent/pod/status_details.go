package pod

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// AddStatusDetails adds the fields of container statuses that follow from the spec: resources and volume mounts. Only API clients read
// them, so they are neither saved nor sent to other hosts. The statuses share maps with the spec afterwards.
func AddStatusDetails(p *corev1.Pod) {
	addStatusDetails(p.Spec.InitContainers, p.Status.InitContainerStatuses)
	addStatusDetails(p.Spec.Containers, p.Status.ContainerStatuses)
}

func addStatusDetails(specs []corev1.Container, statuses []corev1.ContainerStatus) {
	for i := range statuses {
		s := &statuses[i]
		found := slices.IndexFunc(specs, func(c corev1.Container) bool { return c.Name == s.Name })
		if found < 0 {
			continue
		}
		requests, limits := specs[found].Resources.Requests, specs[found].Resources.Limits
		s.AllocatedResources = requests
		if s.State.Running != nil && len(requests)+len(limits) > 0 {
			s.Resources = &corev1.ResourceRequirements{Requests: requests, Limits: limits}
		}
		s.VolumeMounts = mountStatuses(specs[found].VolumeMounts)
	}
}

// mountStatuses returns the statuses of volume mounts. As with a kubelet, a read-only mount reports whether it is recursive on this host.
func mountStatuses(mounts []corev1.VolumeMount) []corev1.VolumeMountStatus {
	var list []corev1.VolumeMountStatus
	for _, m := range mounts {
		s := corev1.VolumeMountStatus{Name: m.Name, MountPath: m.MountPath, ReadOnly: m.ReadOnly}
		if m.ReadOnly {
			mode := corev1.RecursiveReadOnlyDisabled
			if m.RecursiveReadOnly != nil && recursiveReadOnly(m.RecursiveReadOnly, kernelMountsRecursively()) {
				mode = corev1.RecursiveReadOnlyEnabled
			}
			s.RecursiveReadOnly = &mode
		}
		list = append(list, s)
	}
	return list
}
