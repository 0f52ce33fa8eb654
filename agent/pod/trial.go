package pod

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/runtime"
)

// A container gets its mounts when it is created, and keeps their file systems busy from then on. So a container with a mount that other
// processes can change is created only when it may start. A warm pod creates and removes a trial container instead, which changes nothing
// on the host, so that a bad image or command is still found while the old pod runs.

// mountsLate reports whether a volumeMount of a container may be made only when the container may start. That holds for a hostPath, and
// for an emptyDir that an earlier container may prepare: by creating the subPath, by mounting into it, or in its postStart hook.
func mountsLate(pod *corev1.Pod, container string, vm corev1.VolumeMount) bool {
	volume := volumes{resolver{pod: pod}}.byName(vm.Name)
	switch {
	case volume == nil || volume.Image != nil || isPayload(volume):
		return false
	case volume.HostPath != nil:
		return true
	}
	for _, earlier := range podspec.Containers(&pod.Spec) {
		if earlier.Name == container {
			break
		}
		hook := earlier.Lifecycle != nil && earlier.Lifecycle.PostStart != nil
		for _, theirs := range earlier.VolumeMounts {
			if theirs.Name == vm.Name && !theirs.ReadOnly && (hasSubPath(vm) || hook || mountPropagation(theirs.MountPropagation) == "rshared") {
				return true
			}
		}
	}
	return false
}

func hasSubPath(vm corev1.VolumeMount) bool { return vm.SubPath != "" || vm.SubPathExpr != "" }

// isCreatedLate reports whether a container is created only when it may start.
func isCreatedLate(pod *corev1.Pod, c *corev1.Container) bool {
	return slices.ContainsFunc(c.VolumeMounts, func(vm corev1.VolumeMount) bool { return mountsLate(pod, c.Name, vm) })
}

// trialName returns the name of a container's trial. Valid container names have no dot, so a restarted agent removes a trial container.
func trialName(container string) string { return container + ".trial" }

// hasTrial reports whether a container's trial is still to be removed.
func (s *containerSet) hasTrial(c *container) bool {
	return slices.ContainsFunc(s.removals, func(r *removal) bool { return r.container == trialName(c.spec.Name) })
}

// containerTried handles the result of actionTry.
func (m *machine) containerTried(a action, inputs string, err error, now time.Time) {
	c := m.byName(a.container.Name)
	m.removals = append(m.removals, &removal{id: a.id, container: a.name, immediate: true})
	c.state = waiting
	switch {
	case m.stage == StageRun: // the creation of the real container follows
	case err == nil:
		c.trialPassed, c.inputs, c.failure, c.create = true, inputs, nil, retry{}
	case errors.Is(err, runtime.ErrNotFound): // the pod's image or namespaces were removed
		m.images[c.image].step, m.sandbox = step{}, step{}
		m.retryCreate(c, err, now)
	default:
		m.createFailed(c, err, now)
	}
}

// createTrial creates a trial container without the late mounts. If its process cannot be created, the command may be in one of these
// mounts, so it retries with read-only copies of them. It returns nil if the trial is inconclusive.
func (x *executor) createTrial(ctx context.Context, a action) error {
	r, spec := x.newResolver(a.ips), *a.container
	var late []corev1.VolumeMount
	spec.TTY, spec.Stdin, spec.VolumeMounts = false, false, nil
	for _, vm := range a.container.VolumeMounts {
		if mountsLate(r.pod, spec.Name, vm) {
			late = append(late, vm)
		} else {
			spec.VolumeMounts = append(spec.VolumeMounts, vm)
		}
	}
	a.container = &spec
	c, err := x.prepareContainer(ctx, r, a)
	if err != nil {
		return err
	}
	for _, vm := range late {
		if _, err := subPath(vm, c.Env); err != nil {
			return err
		}
	}
	if err := x.cfg.Runtime.CreateContainer(ctx, c); !errors.Is(err, runtime.ErrStart) {
		return redactValues(a.container, c, err)
	}
	copies, ok := volumes{r}.readOnlyCopies(late)
	if !ok {
		return nil
	}
	c.Mounts = append(c.Mounts, copies...)
	err = x.cfg.Runtime.CreateContainer(ctx, c)
	if err != nil && strings.Contains(err.Error(), syscall.EROFS.Error()) {
		return nil // runc has to create a mount point or the working directory in one of the copies
	}
	return redactValues(a.container, c, err)
}

// readOnlyCopies returns read-only, private mounts of the host paths that exist. ok is false if a mount is not a whole host path.
func (v volumes) readOnlyCopies(list []corev1.VolumeMount) (mounts []runtime.Mount, ok bool) {
	for _, vm := range list {
		source := v.byName(vm.Name).HostPath
		if source == nil || hasSubPath(vm) {
			return nil, false
		}
		if _, err := os.Stat(source.Path); err == nil {
			mounts = append(mounts, runtime.Mount{
				Source: source.Path, Destination: filepath.Join("/", vm.MountPath), ReadOnly: true, RecursiveReadOnly: kernelMountsRecursively(),
			})
		}
	}
	return mounts, true
}
