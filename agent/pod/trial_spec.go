package pod

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/poddefaults"
	"github.com/picketd/picket/internal/spec/podspec"
)

// trial is what can be tried of a container while the old pod runs. It leaves out everything that an earlier container or the old pod may
// still change, because a wrong failure would block a working update.
type trial struct {
	volumes
	spec *corev1.Container    // without the late mounts
	all  []corev1.VolumeMount // of the real container
	late []corev1.VolumeMount

	oldPodWrites []string           // see Begin
	earlier      []corev1.Container // the container waits for them, so they may prepare its files
	// isIncomplete is set if the trial lacks something that the process may need. Then a failure to create the process proves nothing.
	isIncomplete bool
}

func newTrial(v volumes, c *corev1.Container, oldPodWrites []string) *trial {
	t := &trial{volumes: v, spec: c.DeepCopy(), all: c.VolumeMounts, oldPodWrites: oldPodWrites, earlier: awaitedBy(v.pod, c.Name)}
	t.spec.TTY, t.spec.Stdin, t.spec.VolumeMounts = false, false, nil
	for _, vm := range c.VolumeMounts {
		if t.isLate(vm) {
			t.late = append(t.late, vm)
		} else {
			t.spec.VolumeMounts = append(t.spec.VolumeMounts, vm)
		}
	}
	t.replaceFileKeys()
	if t.hostMayChange() {
		t.omitLocalProfiles()
	}
	return t
}

// awaitedBy returns the containers that have run before a container starts: init containers, sidecars, and those with a postStart hook.
func awaitedBy(pod *corev1.Pod, container string) (list []corev1.Container) {
	for i, c := range podspec.Containers(&pod.Spec) {
		if c.Name == container {
			break
		}
		hasHook := c.Lifecycle != nil && c.Lifecycle.PostStart != nil
		if hasHook || i < len(pod.Spec.InitContainers) {
			list = append(list, c)
		}
	}
	return list
}

// isLate reports whether the trial must not make a mount as the real container does.
func (t *trial) isLate(vm corev1.VolumeMount) bool {
	volume := t.byName(vm.Name)
	switch {
	case volume == nil || !followsInit(t.pod, t.spec.Name):
		return mountsLate(t.pod, t.spec.Name, vm)
	case t.isNested(vm): // the init containers would see its mount point
		return true
	case t.spec.Image == poddefaults.HostImage: // an init container may install its mount point on the host
		return t.hostMayChange() || !isPayload(volume)
	}
	return volume.Image == nil && !isPayload(volume)
}

// isNested reports whether a mount is inside another mount of the container.
func (t *trial) isNested(vm corev1.VolumeMount) bool {
	return slices.ContainsFunc(t.all, func(outer corev1.VolumeMount) bool {
		return outer.MountPath != vm.MountPath && isInside("/"+vm.MountPath, "/"+outer.MountPath)
	})
}

// hostMayChange reports whether an earlier container can change the host, for example to install a program or to load a profile.
func (t *trial) hostMayChange() bool {
	hasPrivileges := func(c corev1.Container) bool {
		sc := c.SecurityContext
		if sc == nil {
			return false
		}
		return isTrue(sc.Privileged) || (sc.Capabilities != nil && len(sc.Capabilities.Add) > 0)
	}
	return slices.ContainsFunc(t.earlier, hasPrivileges) || t.earlierWrites(func(v *corev1.Volume) bool { return v.HostPath != nil })
}

// earlierWrites reports whether an earlier container can write to a matching volume.
func (t *trial) earlierWrites(matches func(*corev1.Volume) bool) bool {
	for _, c := range t.earlier {
		for _, vm := range c.VolumeMounts {
			if volume := t.byName(vm.Name); volume != nil && !vm.ReadOnly && matches(volume) {
				return true
			}
		}
	}
	return false
}

// replaceFileKeys gives a placeholder to the variables that come from a file of an init container. The command may use them.
func (t *trial) replaceFileKeys() {
	for i, e := range t.spec.Env {
		if e.ValueFrom != nil && e.ValueFrom.FileKeyRef != nil {
			t.spec.Env[i], t.isIncomplete = corev1.EnvVar{Name: e.Name, Value: "unknown"}, true
		}
	}
}

// omitLocalProfiles removes the seccomp and AppArmor profiles that come from the host.
func (t *trial) omitLocalProfiles() {
	if t.spec.SecurityContext == nil {
		t.spec.SecurityContext = &corev1.SecurityContext{}
	}
	own, shared := t.spec.SecurityContext, cmp.Or(t.pod.Spec.SecurityContext, &corev1.PodSecurityContext{})
	if p := cmp.Or(own.SeccompProfile, shared.SeccompProfile); p != nil && p.Type == corev1.SeccompProfileTypeLocalhost {
		own.SeccompProfile = &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeUnconfined}
	}
	annotated := manifest.AppArmorProfile(t.pod.Annotations, t.spec.Name)
	if p := cmp.Or(own.AppArmorProfile, annotated, shared.AppArmorProfile); p != nil && p.Type == corev1.AppArmorProfileTypeLocalhost {
		own.AppArmorProfile = &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeUnconfined}
	}
}
