package pod

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// AddStatusDetails adds the fields of container statuses that follow from the spec: resources and volume mounts. Only API clients read
// them, so they are neither saved nor sent to other hosts. The statuses share memory with the spec afterwards.
func AddStatusDetails(p *corev1.Pod) {
	AddResourceStatuses(p)
	eachStatus(p, func(c *corev1.Container, s *corev1.ContainerStatus) {
		s.VolumeMounts = mountStatuses(withDockerDefaults(p, c).VolumeMounts)
	})
}

// AddResourceStatuses adds only the resources, which do not depend on the host. As with a kubelet, every container that has been started
// has them, even if they are empty.
func AddResourceStatuses(p *corev1.Pod) {
	eachStatus(p, func(c *corev1.Container, s *corev1.ContainerStatus) {
		s.AllocatedResources = c.Resources.Requests
		if s.State.Running != nil || s.State.Terminated != nil || s.LastTerminationState.Terminated != nil {
			s.Resources = &c.Resources
		}
	})
}

// eachStatus calls visit for each init and main container that has a status.
func eachStatus(p *corev1.Pod, visit func(*corev1.Container, *corev1.ContainerStatus)) {
	match := func(specs []corev1.Container, statuses []corev1.ContainerStatus) {
		for i := range statuses {
			if found := slices.IndexFunc(specs, func(c corev1.Container) bool { return c.Name == statuses[i].Name }); found >= 0 {
				visit(&specs[found], &statuses[i])
			}
		}
	}
	match(p.Spec.InitContainers, p.Status.InitContainerStatuses)
	match(p.Spec.Containers, p.Status.ContainerStatuses)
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
