package pod

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/protocol/wellknown"
	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/spec/poddefaults"
	"github.com/picketd/picket/internal/sys/waitfor"
	"github.com/picketd/picket/runtime"
)

// These labels and those of package wellknown are on every container. A restarted agent finds and adopts the container by them.
const (
	LabelDaemonSet = "picket.io/daemonset"
	LabelRevision  = "picket.io/revision"
)

// createContainer creates the files and directories that a container needs on the host, then the container.
func (x *executor) createContainer(ctx context.Context, a action) error {
	r := x.newResolver(a.ips)
	c, err := x.prepareContainer(ctx, r, a)
	if err != nil {
		return err
	}
	if x.cfg.PodLogs != "" {
		c.LogPath = x.logPath(a.name, a.attempt)
		if err := x.makeLogDir(ctx, a); err != nil {
			return err
		}
	}
	if err := x.cfg.Runtime.CreateContainer(ctx, c); err != nil {
		return redactValues(a.container, c, err)
	}
	x.warnOfMissingClass(r.pod, c.RuntimeHandler)
	x.linkLog(a)
	x.expireOldLogs(a)
	return nil
}

// prepareContainer creates the files that a container mounts, and returns its configuration without a log path.
func (x *executor) prepareContainer(ctx context.Context, r resolver, a action) (runtime.ContainerConfig, error) {
	defer waitfor.Step(ctx, "the files of container "+a.name)()
	if err := r.writeFiles(x.dir, defaultHostFiles); err != nil {
		return runtime.ContainerConfig{}, err
	}
	if err := x.mountUnused(volumes{r}, a.container); err != nil {
		return runtime.ContainerConfig{}, err
	}
	a.container = withDockerDefaults(x.pod, a.container)
	c, err := r.containerConfig(a)
	if err != nil {
		return c, err
	}
	if dockerlike.AppliesTo(x.pod, a.container.Name) {
		c.Init = dockerlike.HasInit(x.pod)
		if a.kind != actionTry {
			c.Layers = x.layers
		}
	}
	c.KeptVolumes = x.keptVolumes(a.container.Name)
	c.Mounts, err = x.containerMounts(ctx, r, a, c.Env)
	return c, err
}

// removeContainer removes an attempt's container and its files. The log is kept for one more attempt, for logs --previous.
func (x *executor) removeContainer(ctx context.Context, a action) error {
	if err := x.cfg.Runtime.RemoveContainer(ctx, a.id); err != nil && !errors.Is(err, runtime.ErrNotFound) {
		return err
	}
	if err := os.Remove(x.messagePath(a.name, a.attempt)); err != nil && !errors.Is(err, os.ErrNotExist) {
		x.log.Warn("cannot remove the termination message file", "error", err)
	}
	return RemoveTree(x.newVolumes(nil).subPaths(a.name, a.attempt))
}

// cleanUp removes the pod's volumes, files and logs. For the logs of a Job's pod, see Config.RemoveLogs.
func (x *executor) cleanUp() error {
	x.filesMu.Lock()
	x.removed = true
	x.filesMu.Unlock()
	if err := RemoveTree(x.dir); err != nil || IsOfJob(x.pod) {
		return err
	}
	return x.cfg.expirePodLogs(x.podLogDir())
}

// podConfig returns the settings that the pod's containers share.
func podConfig(pod *corev1.Pod, host Host) runtime.PodConfig {
	p := runtime.PodConfig{
		UID: string(pod.UID), Namespace: pod.Namespace, Name: pod.Name,
		HostNetwork: pod.Spec.HostNetwork, HostPID: pod.Spec.HostPID, HostIPC: pod.Spec.HostIPC,
		ShareProcessNamespace: isTrue(pod.Spec.ShareProcessNamespace) && !dockerlike.HasInit(pod),
		Hostname:              resolver{pod: pod, host: host}.hostname(),
		Resources:             podResources(pod),
	}
	if sc := pod.Spec.SecurityContext; sc != nil && len(sc.Sysctls) > 0 {
		p.Sysctls = map[string]string{}
		for _, s := range sc.Sysctls {
			p.Sysctls[s.Name] = s.Value
		}
	}
	if pod.Spec.HostNetwork {
		return p // its containers listen on the host's ports directly
	}
	for _, port := range HostPorts(pod) {
		protocol := strings.ToLower(string(cmp.Or(port.Protocol, corev1.ProtocolTCP)))
		p.Ports = append(p.Ports, runtime.PortMapping{HostIP: port.HostIP, HostPort: port.HostPort, ContainerPort: port.ContainerPort, Protocol: protocol})
	}
	return p
}

// HostPorts returns the host ports that a pod needs: the published ports and, with hostNetwork, the declared container ports. Init
// containers other than sidecars are ignored.
func HostPorts(pod *corev1.Pod) []corev1.ContainerPort {
	var list []corev1.ContainerPort
	sidecars := slices.DeleteFunc(slices.Clone(pod.Spec.InitContainers), func(c corev1.Container) bool { return initRole(&c) != roleSidecar })
	for _, c := range slices.Concat(sidecars, pod.Spec.Containers) {
		for _, port := range c.Ports {
			if port.HostPort > 0 { // with hostNetwork, manifest.DefaultPod has set it
				list = append(list, port)
			}
		}
	}
	return list
}

// containerConfig translates a container. The caller adds the mounts and the log path.
func (r resolver) containerConfig(a action) (runtime.ContainerConfig, error) {
	spec := a.container
	env, err := r.resolveEnv(spec)
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	sec, err := securityConfig(r.pod, spec, r.seccompDir)
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	handler, err := r.runtimeHandler()
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	resources := containerResources(r.pod, spec, r.host.Allocatable)
	resources.Pids, err = dockerlike.PidsLimit(r.pod.Annotations)
	if err != nil {
		return runtime.ContainerConfig{}, configError("%s: %w", dockerlike.AnnotationPidsLimit, err)
	}
	rlimits, err := processLimits(r.pod)
	if err != nil {
		return runtime.ContainerConfig{}, err
	}

	return runtime.ContainerConfig{
		ID: a.id, Pod: podConfig(r.pod, r.host), Name: cmp.Or(a.name, spec.Name), Attempt: a.attempt, Labels: r.containerLabels(a), Image: a.ref.Ref,
		Command: expandAll(spec.Command, env), Args: expandAll(spec.Args, env), Env: env.list(), WorkingDir: spec.WorkingDir,
		TTY: spec.TTY, Stdin: spec.Stdin, Target: a.target, RuntimeHandler: handler,
		Resources: resources, Rlimits: rlimits, Security: sec,
	}, nil
}

func expandAll(list []string, env *environment) []string {
	out := make([]string, 0, len(list))
	for _, s := range list {
		out = append(out, expand(s, env.lookup))
	}
	return out
}

func (r resolver) containerLabels(a action) map[string]string {
	l := map[string]string{
		wellknown.LabelPodUID: string(r.pod.UID), wellknown.LabelPodName: r.pod.Name, wellknown.LabelPodNamespace: r.pod.Namespace,
		wellknown.LabelContainer: a.name, wellknown.LabelAttempt: strconv.Itoa(a.attempt),
	}
	for _, owner := range r.pod.OwnerReferences {
		if owner.Kind == "DaemonSet" {
			l[LabelDaemonSet] = owner.Name
		}
	}
	if revision := r.pod.Labels[appsv1.ControllerRevisionHashLabelKey]; revision != "" {
		l[LabelRevision] = revision
		addOriginLabels(l, r.pod.Annotations)
	}
	return l
}

// containerMounts returns the container's volume mounts, followed by the mounts of the files that every container has.
func (x *executor) containerMounts(ctx context.Context, r resolver, a action, env []string) ([]runtime.Mount, error) {
	v := volumes{r}
	var mounts []runtime.Mount
	for i := range a.container.VolumeMounts {
		m, err := v.volumeMount(ctx, a, i, env)
		if err != nil {
			return nil, fmt.Errorf("volumeMounts[%d]: %w", i, err)
		}
		mounts = append(mounts, m)
	}
	if a.container.Image == poddefaults.HostImage { // it has the host's files in place of the others
		return mounts, x.makeNestedMountPoints(v, mounts)
	}
	mounts, err := x.addTokenMount(v, a.container.Name, mounts)
	if err != nil {
		return nil, err
	}
	message, err := x.makeMessageFile(a)
	if err != nil {
		return nil, err
	}
	sc := a.container.SecurityContext
	readOnly := sc != nil && isTrue(sc.ReadOnlyRootFilesystem)
	likeDocker := dockerlike.AppliesTo(x.pod, a.container.Name)
	if likeDocker {
		mounts = addOwnShm(x.pod, mounts)
	}
	for _, file := range []runtime.Mount{
		{Source: filepath.Join(x.dir, "etc-hosts"), Destination: "/etc/hosts", ReadOnly: readOnly && likeDocker}, // a kubelet's is writable
		{Source: filepath.Join(x.dir, "resolv.conf"), Destination: "/etc/resolv.conf", ReadOnly: readOnly},
		{Source: filepath.Join(x.dir, "hostname"), Destination: "/etc/hostname", ReadOnly: readOnly},
		{Source: message, Destination: a.container.TerminationMessagePath},
	} {
		own := slices.ContainsFunc(mounts, func(m runtime.Mount) bool { return filepath.Clean(m.Destination) == file.Destination })
		if file.Source != "" && !own {
			file.Relabel = true
			mounts = append(mounts, file)
		}
	}
	return mounts, x.makeNestedMountPoints(v, mounts)
}

func (v volumes) volumeMount(ctx context.Context, a action, index int, env []string) (runtime.Mount, error) {
	vm := a.container.VolumeMounts[index]
	volume := v.byName(vm.Name)
	if volume == nil {
		return runtime.Mount{}, configError("volume %q is not defined in the pod", vm.Name)
	}
	if volume.EmptyDir != nil && slices.Contains(dockerlike.TmpfsVolumes(v.pod.Annotations), vm.Name) {
		return v.ownTmpfs(volume.EmptyDir, vm), nil
	}
	defer waitfor.Step(ctx, volumeSubject(volume))()
	m := runtime.Mount{
		Source: v.path(volume), Destination: vm.MountPath, ReadOnly: vm.ReadOnly,
		RecursiveReadOnly: recursiveReadOnly(vm.RecursiveReadOnly, kernelMountsRecursively()),
		Propagation:       mountPropagation(vm.MountPropagation), Options: vm.BindMountOptions,
		WithoutSubmounts: slices.Contains(dockerlike.MountsWithoutSubmounts(v.pod.Annotations), vm.MountPath),
		Relabel:          volume.HostPath == nil && volume.Image == nil, // the host's files keep their labels; an image's can be read by all
	}
	if err := checkRecursiveReadOnly(vm); err != nil {
		return m, err
	}
	// Read-only as with the kubelet, and because the agent writes there as root: no container may redirect it with links.
	m.ReadOnly = m.ReadOnly || isPayload(volume) || volume.Image != nil
	if !filepath.IsAbs(m.Destination) {
		m.Destination = filepath.Join("/", m.Destination)
	}
	sub, err := subPath(vm, env)
	if err != nil || sub == "" {
		return m, err
	}
	if err := createUntypedHostPath(v.hostPathOf(volume)); err != nil {
		return m, configError("%w", err)
	}
	if isPayload(volume) {
		sub = inContent(m.Source, sub)
	}
	m.Source, err = v.mountSubPath(m.Source, sub, a.name, a.attempt, index, m.Propagation == "rshared")
	if err != nil {
		return m, configError("%w", redactPath(vm.SubPathExpr, err))
	}
	return m, nil
}

// subPath returns the volumeMount's subPath. Every variable in a subPathExpr must have a value, and the result must be inside
// the volume. Errors omit the result, which may come from a Secret.
func subPath(vm corev1.VolumeMount, env []string) (string, error) {
	if vm.SubPathExpr == "" {
		return vm.SubPath, nil
	}
	missing := ""
	sub := expand(vm.SubPathExpr, func(name string) (string, bool) {
		for _, e := range slices.Backward(env) {
			if k, value, _ := strings.Cut(e, "="); k == name && value != "" {
				return value, true
			}
		}
		missing = name
		return "", true
	})
	switch {
	case missing != "":
		return "", configError("subPathExpr %q: %s has no value in the container's env", vm.SubPathExpr, missing)
	case filepath.IsAbs(sub):
		return "", configError("cannot use subPathExpr %q: it expands to an absolute path, but must be relative to the volume", vm.SubPathExpr)
	case !filepath.IsLocal(sub):
		return "", configError(`cannot use subPathExpr %q: it expands to a path that leaves the volume with ".."`, vm.SubPathExpr)
	}
	return sub, nil
}

// checkRecursiveReadOnly returns an error if a mount must be recursively read-only, and the kernel cannot do that.
func checkRecursiveReadOnly(vm corev1.VolumeMount) error {
	if vm.ReadOnly && recursiveReadOnly(vm.RecursiveReadOnly, false) && !kernelMountsRecursively() {
		return configError("recursiveReadOnly: Enabled needs Linux 5.12 or later: upgrade the host's kernel, or use IfPossible")
	}
	return nil
}

// recursiveReadOnly reports whether a mount is recursively read-only. IfPossible depends on the kernel.
func recursiveReadOnly(mode *corev1.RecursiveReadOnlyMode, possible bool) bool {
	return mode != nil && (*mode == corev1.RecursiveReadOnlyEnabled || (*mode == corev1.RecursiveReadOnlyIfPossible && possible))
}

func mountPropagation(p *corev1.MountPropagationMode) string {
	switch ptr.Deref(p, corev1.MountPropagationNone) {
	case corev1.MountPropagationHostToContainer:
		return "rslave"
	case corev1.MountPropagationBidirectional:
		return "rshared"
	}
	return "private"
}
