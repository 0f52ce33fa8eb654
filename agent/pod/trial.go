package pod

import (
	"context"
	"errors"
	"regexp"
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
// on the host, so that a container that cannot be created is still found while the old pod runs. The containers that follow an init
// container get a trial too.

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

// isTried reports whether a container has passed its trial, and the trial is removed.
func (s *containerSet) isTried(c *container) bool { return c.trialPassed && !s.hasTrial(c) }

// followsInit reports whether an init container or a sidecar starts before a container.
func followsInit(pod *corev1.Pod, container string) bool {
	return len(pod.Spec.InitContainers) > 0 && pod.Spec.InitContainers[0].Name != container
}

// tryFollowers tries the containers that follow an init container, one at a time, and reports whether any is left. The first container
// waits for that: the pod's memory limit may not allow it to exist beside another container.
func (n *stepper) tryFollowers() (left bool) {
	i := slices.IndexFunc(n.containers, func(c *container) bool { return c.followsInit && !n.isTried(c) })
	if i >= 0 {
		n.advanceContainer(n.containers[i])
	}
	return i >= 0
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

// createTrial creates a trial container, with empty stand-ins for the late mounts. If its process cannot be created, the command may be in
// one of these mounts, so it retries with read-only copies of them. It returns nil if the trial is inconclusive.
func (x *executor) createTrial(ctx context.Context, a action) error {
	r := x.newResolver(a.ips)
	t := newTrial(volumes{r}, a.container, x.oldPodWrites)
	if x.cfg.PodLogs != "" {
		if err := x.makeLogDir(ctx, action{name: a.container.Name}); err != nil {
			return err
		}
	}
	a.container = t.spec
	c, err := x.prepareContainer(ctx, r, a)
	if err != nil {
		return err
	}
	standIns, copies, err := t.lateMounts(ctx, c.Env)
	if err != nil {
		return err
	}
	own := c.Mounts
	c.Mounts = slices.Concat(own, standIns)
	err = x.cfg.Runtime.CreateContainer(ctx, c)
	switch {
	case !errors.Is(err, runtime.ErrStart), isRefusedSetting(err): // the result is final
	case t.isIncomplete:
		return nil
	case len(t.late) > 0:
		c.Mounts = slices.Concat(own, copies)
		err = x.cfg.Runtime.CreateContainer(ctx, c)
		if err != nil && strings.Contains(err.Error(), syscall.EROFS.Error()) {
			return nil // runc has to create a mount point or the working directory in one of the copies
		}
	}
	return redactValues(a.container, c, err)
}

// refusedSetting matches the errors of runc and crun about a sysctl or a limit.
var refusedSetting = regexp.MustCompile(`sysctl\s|/proc/sys/|cgroup config|OOM-killed|memory\.(max|limit_in_bytes)`)

// isRefusedSetting reports whether a process cannot be created for a reason that no mount changes.
func isRefusedSetting(err error) bool { return refusedSetting.MatchString(err.Error()) }
