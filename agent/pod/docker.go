package pod

import (
	"context"
	"path/filepath"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/wellknown"
	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/runtime"
)

// This file gives a pod with dockerlike.AnnotationDefaults the defaults of Docker. health.go has its health check.

// dockerCPUShares is the weight of a container under Docker, and of a service under systemd.
const dockerCPUShares = 1024

// dockerShm is the /dev/shm of a container under Docker, which is empty at each start.
var dockerShm = runtime.Mount{Source: "tmpfs", Destination: "/dev/shm", Options: []string{"noexec", "mode=1777", "size=65536k"}}

// withDockerDefaults returns the container with the settings that Docker has where Kubernetes has another default. It returns any other
// container unchanged.
func withDockerDefaults(pod *corev1.Pod, c *corev1.Container) *corev1.Container {
	if !dockerlike.AppliesTo(pod, c.Name) {
		return c
	}
	c = c.DeepCopy()
	c.TerminationMessagePath = ""
	for i := range c.VolumeMounts {
		if m := &c.VolumeMounts[i]; m.ReadOnly && m.RecursiveReadOnly == nil {
			m.RecursiveReadOnly = new(corev1.RecursiveReadOnlyIfPossible)
		}
	}
	return c
}

// defaultSeccomp returns the profile of a container that names none; nil means unconfined.
func defaultSeccomp(pod *corev1.Pod, c *corev1.Container) *corev1.SeccompProfile {
	if !dockerlike.AppliesTo(pod, c.Name) {
		return nil
	}
	return &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault}
}

// dockerResources returns the values of a container as Docker sets them.
func dockerResources(r runtime.Resources, c *corev1.Container) runtime.Resources {
	if c.Resources.Requests.Cpu().IsZero() {
		r.CPUShares = dockerCPUShares
	}
	if reserved := c.Resources.Requests.Memory().Value(); reserved != r.MemoryLimit { // without a reservation, the request is the limit
		r.MemorySoftLimit = reserved
	}
	return r
}

// addOwnShm appends dockerShm, unless the container shares /dev/shm with the host or another container, or mounts something there.
func addOwnShm(pod *corev1.Pod, mounts []runtime.Mount) []runtime.Mount {
	isShared := pod.Spec.HostIPC || len(pod.Spec.Containers)+len(pod.Spec.InitContainers) > 1
	isMounted := slices.ContainsFunc(mounts, func(m runtime.Mount) bool {
		return filepath.Clean(m.Destination) == "/dev" || isInside(m.Destination, dockerShm.Destination)
	})
	if isShared || isMounted {
		return mounts
	}
	return append(mounts, dockerShm)
}

// keptVolumes returns where the volumes of a container's image outlast it, or nil if they end with it. A DaemonSet that has such data on
// this host continues with it without Docker's defaults too, because a rollback can restore a revision that lacks them.
func (x *executor) keptVolumes(container string) *runtime.KeptVolumes {
	isLikeDocker := dockerlike.AppliesTo(x.pod, container)
	owner := metav1.GetControllerOfNoCopy(x.pod)
	if owner == nil || owner.Kind != manifest.KindDaemonSet {
		if !isLikeDocker {
			return nil
		}
		return &runtime.KeptVolumes{Dir: filepath.Join(x.dir, "image-volumes", container)}
	}

	dir := filepath.Join(x.cfg.ImageVolumesDir, x.pod.Namespace, owner.Name, container)
	if !isLikeDocker && !file.Exists(dir) {
		return nil
	}
	predecessor := map[string]string{wellknown.LabelPodNamespace: x.pod.Namespace, LabelDaemonSet: owner.Name, wellknown.LabelContainer: container}
	return &runtime.KeptVolumes{Dir: dir, Predecessor: predecessor}
}

// removeLayers removes the files that the pod's containers have written outside their volumes.
func (x *executor) removeLayers(ctx context.Context) error {
	if !dockerlike.HasDefaults(x.pod.Annotations) {
		return nil
	}
	return x.cfg.Runtime.RemoveLayers(ctx, func(name string) bool { return name == x.layers })
}
