package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/containerd/typeurl/v2"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/picketd/picket/internal/protocol/wellknown"
	"github.com/picketd/picket/runtime/internal/cgroup"
	"github.com/picketd/picket/runtime/internal/containerd"
	"github.com/picketd/picket/runtime/internal/image"
	"github.com/picketd/picket/runtime/internal/namespace"
	"github.com/picketd/picket/runtime/internal/shim"
)

// annotationGroup puts all containers of a pod into one shim. It is read from the spec, not from the container's labels.
const annotationGroup = "io.containerd.runc.v2.group"

// specVersion is the oldest version of the OCI runtime spec that has all that is used here: crun before 1.14.3 refuses 1.2 and later.
const specVersion = "1.1.0"

// specBuilder builds the OCI specs and containerd records of containers and reapers.
type specBuilder struct {
	cfg        Config
	client     *containerd.Client
	tasks      *shim.Tasks
	namespaces *namespace.Dir
	cgroups    cgroup.Host
	oomFloor   cgroup.OOMFloor
	selinux    selinuxHost
}

// containerSpec returns the container's spec for runc, based on containerd's default. It calls containerd only for a container with a target, and
// once per connection for the runtime handlers and SELinux.
func (b *specBuilder) containerSpec(ctx context.Context, key string, c ContainerConfig, img *image.Unpacked) (*oci.Spec, error) {
	s, err := oci.GenerateSpec(b.client.Context(ctx), nil, &containers.Container{ID: key}, oci.WithoutRunMount)
	if err != nil {
		return nil, fmt.Errorf("cannot generate the default spec: %w", err)
	}
	s.Version = specVersion
	s.Annotations = kubeletAnnotations(c)
	s.Annotations[annotationGroup] = c.Pod.UID
	if err := b.specProcess(ctx, s, c, img); err != nil {
		return nil, err
	}
	if err := specSecurity(ctx, b.cfg.Log, s, c.Security); err != nil {
		return nil, err
	}
	s.Process.SelinuxLabel, s.Linux.MountLabel, err = b.selinux.containerLabels(ctx, c)
	if err != nil {
		return nil, err
	}
	if err := b.specNamespaces(s, c); err != nil {
		return nil, err
	}
	if err := b.specTarget(ctx, s, c); err != nil {
		return nil, err
	}
	if err := b.specMounts(ctx, s, c, b.cfg.declaredVolumes(key, c, img)); err != nil {
		return nil, err
	}
	s.Linux.CgroupsPath = b.cgroups.Path(c.Pod.cgroupParent(b.cgroups), key)
	b.cgroups.Apply(s.Linux, cgroup.Limits(c.Resources))
	return s, nil
}

// specProcess sets the process's command, working directory, environment and user.
func (b *specBuilder) specProcess(ctx context.Context, s *oci.Spec, c ContainerConfig, img *image.Unpacked) error {
	p := s.Process
	p.Args = commandLine(c, img)
	if len(p.Args) == 0 {
		return fmt.Errorf("no command specified: neither the container nor image %s has one", img.Ref)
	}
	p.Cwd = cmp.Or(c.WorkingDir, img.Config.WorkingDir, "/")
	p.Terminal = c.TTY
	p.Rlimits = c.Rlimits // in place of the default spec's
	score := b.oomFloor.Clamp(c.Resources.OOMScoreAdj, b.cfg.Log)
	p.OOMScoreAdj = &score
	var err error
	p.User, err = effectiveUser(c.Security, img)
	if err != nil {
		return err
	}
	own := []string{"HOSTNAME=" + c.Pod.Hostname} // the image and the container may override it
	if c.TTY {
		own = append(own, "TERM=xterm")
	}
	return oci.ApplyOpts(ctx, nil, nil, s, oci.WithDefaultPathEnv, oci.WithEnv(own), oci.WithEnv(img.Config.Env), oci.WithEnv(c.Env))
}

// commandLine follows Kubernetes: a command replaces the image's entrypoint and cmd, args alone only its cmd.
func commandLine(c ContainerConfig, img *image.Unpacked) []string {
	switch {
	case len(c.Command) > 0:
		return slices.Concat(c.Command, c.Args)
	case len(c.Args) > 0:
		return slices.Concat(img.Config.Entrypoint, c.Args)
	}
	return slices.Concat(img.Config.Entrypoint, img.Config.Cmd)
}

// specNamespaces joins the pod's namespaces. The mount namespace is private, and so is the PID namespace unless the pod shares one.
func (b *specBuilder) specNamespaces(s *oci.Spec, c ContainerConfig) error {
	pod := c.Pod
	if err := checkSysctls(pod); err != nil {
		return err
	}
	s.Linux.Sysctl = pod.Sysctls
	at := b.namespaces.Paths(pod.UID)
	own := []specs.LinuxNamespace{{Type: specs.MountNamespace}}
	if !pod.HostPID && !pod.hasReaper() {
		own = append(own, specs.LinuxNamespace{Type: specs.PIDNamespace})
	}
	if b.cgroups.Unified && !usesHostCgroups(c.Security) {
		own = append(own, specs.LinuxNamespace{Type: specs.CgroupNamespace})
	}
	for _, join := range []struct {
		kind specs.LinuxNamespaceType
		path string
		not  bool // the host's, or the container's own
	}{
		{specs.NetworkNamespace, at.Net, pod.HostNetwork},
		{specs.UTSNamespace, at.UTS, pod.HostNetwork},
		{specs.IPCNamespace, at.IPC, pod.HostIPC},
		{specs.PIDNamespace, at.PID, !pod.hasReaper()},
	} {
		if join.not {
			continue
		}
		if err := namespace.Check(join.path); err != nil {
			return fmt.Errorf("the pod's %s namespace no longer exists: %w: %w", join.kind, ErrNotFound, err)
		}
		own = append(own, specs.LinuxNamespace{Type: join.kind, Path: join.path})
	}
	s.Linux.Namespaces = own
	return nil
}

// checkSysctls refuses sysctls that would change the host.
func checkSysctls(pod PodConfig) error {
	for name := range pod.Sysctls {
		name = strings.ReplaceAll(name, "/", ".")
		ipc := strings.HasPrefix(name, "kernel.shm") || strings.HasPrefix(name, "kernel.msg") || name == "kernel.sem" || strings.HasPrefix(name, "fs.mqueue.")
		if (pod.HostNetwork && strings.HasPrefix(name, "net.")) || (pod.HostIPC && ipc) {
			return fmt.Errorf("%w: sysctl %s is not allowed in the host's namespace", ErrConfig, name)
		}
	}
	return nil
}

// specTarget makes a debug container join the process namespace of its target. If the pod's containers share a process namespace, or use
// the host's, the container sees the target anyway.
func (b *specBuilder) specTarget(ctx context.Context, s *oci.Spec, c ContainerConfig) error {
	own := slices.IndexFunc(s.Linux.Namespaces, func(n specs.LinuxNamespace) bool { return n.Type == specs.PIDNamespace && n.Path == "" })
	if c.Target == "" || own < 0 {
		return nil
	}
	pid, err := b.targetPid(ctx, c)
	s.Linux.Namespaces[own].Path = fmt.Sprintf("/proc/%d/ns/pid", pid)
	return err
}

// targetPid returns the PID of the container's target, if it has one. If the target is not running, the error is not ErrNotFound, which
// would make the caller recreate parts of the pod.
func (b *specBuilder) targetPid(ctx context.Context, c ContainerConfig) (uint32, error) {
	if c.Target == "" {
		return 0, nil
	}
	pid, err := b.tasks.Pid(ctx, containerKey(c.Target))
	if errors.Is(err, ErrNotFound) {
		return 0, fmt.Errorf("target container %s is not running", c.Target)
	}
	return pid, err
}

func (b *specBuilder) containerRecord(ctx context.Context, key string, c ContainerConfig, img *image.Unpacked) (containers.Container, error) {
	spec, err := b.containerSpec(ctx, key, c, img)
	if err != nil {
		return containers.Container{}, err
	}
	encoded, err := typeurl.MarshalAny(spec)
	if err != nil {
		return containers.Container{}, fmt.Errorf("cannot encode the container's spec: %w", err)
	}
	labels := b.labelsOfImage(img)
	maps.Copy(labels, c.Labels)
	labels[labelID], labels[wellknown.LabelPodUID], labels[wellknown.LabelContainer], labels[wellknown.LabelAttempt] = c.ID, c.Pod.UID, c.Name, strconv.Itoa(c.Attempt)
	maps.Copy(labels, missingKubeletLabels(labels))
	labels[image.ContentLabel] = img.Digest
	b.setKind(labels, kindContainer)
	if s := img.Config.StopSignal; s != "" {
		labels[client.StopSignalLabel] = s
	}
	snapshotter, err := b.client.Snapshotter(ctx)
	if err != nil {
		return containers.Container{}, err
	}
	handler, err := b.containerRuntime(ctx, c)
	if err != nil {
		return containers.Container{}, err
	}
	return containers.Container{
		ID: key, Labels: labels, Image: c.Image, Spec: encoded, Snapshotter: snapshotter, SnapshotKey: layerKey(key, c, img),
		Runtime: handler,
	}, nil
}
