package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/events"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/runtime"
)

// backend executes the requests of the API's clients: writes in the loop; logs, commands and measurements outside of it.
type backend struct {
	*usage
	loop    *loop
	runtime containerRuntime
	podLogs string
}

// Write passes a write to the loop. If the client disconnects first, the loop may still finish the write, and nobody gets the result.
func (b *backend) Write(ctx context.Context, w api.Write) (api.Object, error) {
	if inStore := w.Resource != pods.Resource && w.Resource != events.Resource && w.Resource != resourceLeases; inStore {
		b.loop.waitForSync(ctx)
	}
	if w.Resource == resourceLeases {
		if err := b.loop.keeper.confirm(b.loop.node.Name, b.loop.fleet.ping); err != nil {
			return nil, apierrors.NewServiceUnavailable("no Lease can be written now: " + err.Error())
		}
	}
	if ds, ok := w.Object.(*appsv1.DaemonSet); ok && !w.DryRun {
		b.loop.digests.prefetchLocal(ctx, ds)
	}
	var written api.Object
	if err := b.loop.do(ctx, func() (err error) {
		b.loop.Refresh() // first, so that a version that the client has not seen is a conflict
		written, err = b.loop.routeWrite(w)
		return err
	}); err != nil {
		return nil, err
	}
	return written, nil
}

// waitForSync waits until a host that has just started has received what it missed, but no longer than syncTimeout after its start.
// Otherwise its write could lose to newer ones, and it would fetch images from a registry that other hosts have.
func (l *loop) waitForSync(ctx context.Context) {
	ctx, cancel := context.WithDeadline(ctx, l.startedAt.Add(syncTimeout))
	defer cancel()
	l.fleet.waitSynced(ctx)
}

// Logs copies the log of the container's current attempt or, with Previous, of the one before it.
func (b *backend) Logs(ctx context.Context, p *corev1.Pod, opts *corev1.PodLogOptions, w io.Writer) error {
	status := containerStatusOf(p, opts.Container)
	if status == nil {
		return apierrors.NewBadRequest(fmt.Sprintf("container %q in pod %q is not available", opts.Container, p.Name))
	}
	id := status.ContainerID
	if opts.Previous {
		id = previousOf(status)
	}
	attempt, ok := pod.Attempt(p, status, id)
	if !ok || b.podLogs == "" {
		return apierrors.NewBadRequest(fmt.Sprintf("container %q in pod %q has no log", opts.Container, p.Name))
	}
	o := runtime.LogOptions{Follow: opts.Follow && !opts.Previous, Timestamps: opts.Timestamps, TailLines: -1}
	if opts.TailLines != nil {
		o.TailLines = *opts.TailLines
	}
	if opts.LimitBytes != nil {
		o.LimitBytes = *opts.LimitBytes
	}
	switch {
	case opts.SinceTime != nil:
		o.Since = opts.SinceTime.Time
	case opts.SinceSeconds != nil:
		o.Since = b.loop.now().Add(-time.Duration(*opts.SinceSeconds) * time.Second)
	}
	if opts.Stream != nil && *opts.Stream != corev1.LogStreamAll {
		o.Stream = strings.ToLower(*opts.Stream)
	}
	flush := sync.OnceFunc(func() {
		if err := b.runtime.FlushLog(ctx, pod.ContainerID(id)); err != nil && ctx.Err() == nil {
			b.loop.log.Warn("the log of an exited container may lack its last line", "pod", p.Namespace+"/"+p.Name, "container", opts.Container, "error", err)
		}
	})
	o.Running = func() bool {
		runs := b.runs(p, opts.Container, id)
		if !runs {
			flush()
		}
		return runs
	}
	o.Running() // also without Follow, the log of an exited container is read only when it is complete
	err := runtime.ReadLog(ctx, pod.LogPath(b.podLogs, p, opts.Container, attempt), o, w)
	if errors.Is(err, runtime.ErrNotFound) {
		return apierrors.NewBadRequest(fmt.Sprintf("the log of container %q in pod %q is no longer there", opts.Container, p.Name))
	}
	return err
}

// previousOf returns the ID of the attempt before the one whose log is shown by default.
func previousOf(s *corev1.ContainerStatus) string {
	if t := s.LastTerminationState.Terminated; t != nil && t.ContainerID != s.ContainerID {
		return t.ContainerID
	}
	// While the container waits for its next attempt, the last one is both the current and the previous one.
	return s.ContainerID
}

// runs reports whether the attempt is still running, according to the pod's status.
func (b *backend) runs(p *corev1.Pod, container, id string) bool {
	now, ok := b.loop.cache.Get(pods.Resource, p.Namespace, p.Name)
	if !ok || now.GetUID() != p.UID {
		return false
	}
	s := containerStatusOf(now.(*corev1.Pod), container)
	return s != nil && s.ContainerID == id && s.State.Running != nil
}

// Exec runs a command in a running container.
func (b *backend) Exec(ctx context.Context, p *corev1.Pod, container string, e api.Exec) (int, error) {
	id, err := runningID(p, container)
	if err != nil {
		return 0, err
	}
	if e.Stdout == nil {
		e.Stdout = io.Discard
	}
	if e.Stderr == nil && !e.TTY {
		e.Stderr = io.Discard
	}
	return b.runtime.Exec(ctx, id, runtime.ExecConfig{
		Command: e.Command, TTY: e.TTY, Stdin: e.Stdin, Stdout: e.Stdout, Stderr: e.Stderr, Resize: e.Resize,
	})
}

// Attach connects to the main process of a running container.
func (b *backend) Attach(ctx context.Context, p *corev1.Pod, container string, s api.Streams) error {
	id, err := runningID(p, container)
	if err != nil {
		return err
	}
	return b.runtime.Attach(ctx, id, runtime.AttachConfig{Stdin: s.Stdin, Stdout: s.Stdout, Stderr: s.Stderr, Resize: s.Resize})
}

// runningID returns the runtime's ID of a running container.
func runningID(p *corev1.Pod, container string) (string, error) {
	status := containerStatusOf(p, container)
	if status == nil || status.State.Running == nil {
		return "", apierrors.NewBadRequest(fmt.Sprintf("container %q in pod %q is not running", container, p.Name))
	}
	return pod.ContainerID(status.ContainerID), nil
}

// Dial connects to a port from within the pod's network.
func (b *backend) Dial(ctx context.Context, p *corev1.Pod, port uint16) (net.Conn, error) {
	conn, err := b.runtime.Dial(ctx, runtime.PodConfig{UID: string(p.UID), HostNetwork: p.Spec.HostNetwork}, port)
	if err != nil {
		return nil, fmt.Errorf("pod %s: %w", p.Name, err)
	}
	return conn, nil
}

func containerStatusOf(p *corev1.Pod, name string) *corev1.ContainerStatus {
	for _, list := range [][]corev1.ContainerStatus{p.Status.ContainerStatuses, p.Status.InitContainerStatuses, p.Status.EphemeralContainerStatuses} {
		for i := range list {
			if list[i].Name == name {
				return &list[i]
			}
		}
	}
	return nil
}

// configReader returns ConfigMaps and Secrets to the pods' workers. It reads the cache, never the loop.
type configReader struct{ cache *api.Cache }

func (c configReader) ConfigMap(namespace, name string) (*corev1.ConfigMap, bool) {
	obj, ok := c.cache.Get(resourceConfigMaps, namespace, name)
	if !ok {
		return nil, false
	}
	cm, ok := obj.(*corev1.ConfigMap)
	return cm, ok
}

func (c configReader) Secret(namespace, name string) (*corev1.Secret, bool) {
	obj, ok := c.cache.Get(resourceSecrets, namespace, name)
	if !ok {
		return nil, false
	}
	s, ok := obj.(*corev1.Secret)
	return s, ok
}

// Why reports how far a DaemonSet's rollout has come, and what every host does about it, as far as this host knows.
func (b *backend) Why(ctx context.Context, name types.NamespacedName) (*daemonset.Why, error) {
	var (
		d        entry
		statuses []daemonset.Status
		course   daemonset.Course
	)
	if err := b.loop.do(ctx, func() error {
		known, ok := b.loop.entries[name]
		if !ok || known.object == nil {
			return apierrors.NewNotFound(resourceDaemonSets, name.Name)
		}
		d, statuses, course = *known, b.loop.statusesOf(known), b.loop.courseOf(known)
		d.object = d.object.DeepCopy() // its status changes
		return nil
	}); err != nil {
		return nil, err
	}
	hosts := make(map[string]*corev1.Node, len(statuses))
	for _, s := range statuses { // not in the loop: a large fleet has many
		hosts[s.Node] = &corev1.Node{}
		if n := b.loop.nodeObject(s.Node); n != nil {
			hosts[s.Node] = nodes.ForPlacement(n)
		}
	}
	why := daemonset.NewWhyInWaves(d.object, d.revisions, statuses, hosts, course)
	why.Generation = d.shownGeneration
	imagesOfRevision(b.loop.digests.get(name), currentRevision(d.revisions)).explain(why)
	return why, nil
}
