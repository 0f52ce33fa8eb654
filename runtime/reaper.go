package runtime

import (
	"context"
	"errors"
	"fmt"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/containerd/errdefs"
	"github.com/containerd/typeurl/v2"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/picketd/picket/runtime/internal/cgroup"
	"github.com/picketd/picket/runtime/internal/namespace"
)

// With shareProcessNamespace the pod's containers join the process namespace of a reaper: "picket-logger --pause", without an image.
//
// The reaper is a containerd task in the pod's shim, not a child of the agent. So it outlives the agent, whatever systemd does to the
// agent's own cgroup. The next agent finds it by its name, not by a pid that may have been reused. And if the shim dies, the reaper ends
// together with the pod's containers.
//
// Its namespace is mounted like the others, for the same reason: a pid under /proc may be reused between the check and the join, a mount
// is not. When the reaper dies, the kernel kills all processes in its namespace, and no process can join it any more. The exits of the
// pod's containers are reported as usual, the next CreateContainer returns ErrNotFound, and SetUpPod starts another reaper.

const (
	// labelReaper marks a reaper with the uid of its pod. A reaper has no labelID, because it is not one of the pod's containers.
	labelReaper = "picket.io/reaper-of"

	reaperPath = "/pause"
	// reaperUser is an unprivileged user and group, as in Kubernetes' own pause image.
	reaperUser = 65535
	// reaperOOMScore is the score that the kubelet gives pause containers: the kernel kills nearly everything else first.
	reaperOOMScore = -998
)

// reaperRoot holds the mount points that runc creates. In the task's directory they would keep containerd from removing it.
var reaperRoot = &types.Mount{Type: "tmpfs", Source: "tmpfs", Options: []string{"nosuid", "nodev", "mode=755", "size=64k"}}

// reaperKey returns containerd's ID for a pod's reaper. It cannot collide with a container's ID, which begins with the pod's UID.
func reaperKey(podUID string) string { return containerKey("pause." + podUID) }

// hasReaper reports whether the pod's containers share a process namespace of their own.
func (p PodConfig) hasReaper() bool { return p.ShareProcessNamespace && !p.HostPID }

// ensureReaper ensures that the pod's reaper runs and that its namespace is mounted.
func (r *Runtime) ensureReaper(ctx context.Context, p PodConfig) error {
	pid, err := r.tasks.Pid(ctx, reaperKey(p.UID))
	if errors.Is(err, ErrNotFound) {
		pid, err = r.startReaper(ctx, p)
	}
	if err != nil {
		return fmt.Errorf("cannot create the pod's shared process namespace: %w", err)
	}
	path := r.namespaces.Paths(p.UID).PID
	if err := namespace.Mount(fmt.Sprintf("/proc/%d/ns/pid", pid), path); err != nil {
		return err
	}
	// If the reaper still runs, the mounted namespace is the reaper's: its pid was not reused.
	again, err := r.tasks.Pid(ctx, reaperKey(p.UID))
	if err == nil && again == pid {
		return nil
	}
	return errors.Join(errors.New("the reaper of the pod's process namespace has exited"), err, namespace.Unmount(path))
}

// checkReaper returns an error if containers cannot join the pod's shared process namespace. ErrNotFound: the namespace is gone.
func (r *Runtime) checkReaper(ctx context.Context, p PodConfig) error {
	if !p.hasReaper() {
		return nil
	}
	if _, err := r.tasks.Pid(ctx, reaperKey(p.UID)); err != nil {
		return fmt.Errorf("the pod's process namespace no longer exists: %w", err)
	}
	return nil
}

// startReaper removes the remains of a previous reaper and starts a new one.
func (r *Runtime) startReaper(ctx context.Context, p PodConfig) (pid uint32, err error) {
	if r.cfg.LoggerPath == "" {
		return 0, fmt.Errorf("%w: shareProcessNamespace requires picket-logger: set runtime.loggerPath", ErrConfig)
	}
	if err := r.removeReaper(ctx, p.UID); err != nil {
		return 0, err
	}
	key := reaperKey(p.UID)
	spec, err := r.specs.reaperSpec(ctx, key, p)
	if err != nil {
		return 0, err
	}
	handler, err := r.specs.reaperRuntime(ctx)
	if err != nil {
		return 0, err
	}
	r.cache.addReaper(key, p.UID)
	record := containers.Container{ID: key, Labels: map[string]string{labelReaper: p.UID}, Spec: spec, Runtime: handler}
	r.specs.setKind(record.Labels, kindSandbox)
	if _, err := r.client.ContainerService().Create(ctx, record); err != nil {
		return 0, fmt.Errorf("cannot create the reaper: %w", r.client.MapError(err))
	}
	// If a later step fails, the next call or the pod's removal cleans up.
	if err := r.tasks.Create(ctx, p.UID, &tasks.CreateTaskRequest{ContainerID: key, Rootfs: []*types.Mount{reaperRoot}}); err != nil {
		return 0, err
	}
	pid, err = r.tasks.Start(ctx, key)
	if err != nil {
		return 0, fmt.Errorf("cannot start the reaper: %w", err)
	}
	return pid, nil
}

// reaperSpec returns the spec of a process without privileges, which only waits.
func (b *specBuilder) reaperSpec(ctx context.Context, key string, p PodConfig) (typeurl.Any, error) {
	s, err := oci.GenerateSpec(b.client.Context(ctx), nil, &containers.Container{ID: key}, oci.WithoutRunMount)
	if err != nil {
		return nil, fmt.Errorf("cannot generate the default spec: %w", err)
	}
	s.Annotations = map[string]string{annotationGroup: p.UID}
	score := b.oomFloor.Clamp(reaperOOMScore, b.cfg.Log)
	s.Process = &specs.Process{
		Args: []string{reaperPath, "--pause"}, Cwd: "/", User: specs.User{UID: reaperUser, GID: reaperUser},
		Capabilities: &specs.LinuxCapabilities{}, NoNewPrivileges: true, OOMScoreAdj: &score,
	}
	s.Root.Readonly = true
	s.Mounts = append(s.Mounts, specs.Mount{
		Destination: reaperPath, Type: "bind", Source: b.cfg.LoggerPath, Options: []string{"bind", "ro", "nosuid", "nodev"},
	})
	p.ShareProcessNamespace = false // the reaper creates the namespace that the others join
	if err := b.specNamespaces(s, ContainerConfig{Pod: p}); err != nil {
		return nil, err
	}
	s.Linux.CgroupsPath = b.cgroups.Path(p.cgroupParent(b.cgroups), key)
	b.cgroups.Apply(s.Linux, cgroup.Limits{CPUShares: 2})
	return typeurl.MarshalAny(s)
}

// removeReaper kills a pod's reaper, if it has one, and with it all processes in its namespace.
func (r *Runtime) removeReaper(ctx context.Context, podUID string) error {
	key := reaperKey(podUID)
	if _, err := r.client.ContainerService().Get(ctx, key); errdefs.IsNotFound(err) {
		r.cache.remove(key)
		return nil
	}
	r.cache.addReaper(key, podUID) // deleteContainer reads the pod's UID from the cache
	if err := r.deleteContainer(ctx, key); err != nil {
		return fmt.Errorf("cannot remove the reaper of the pod's process namespace: %w", err)
	}
	r.cache.remove(key)
	return nil
}
