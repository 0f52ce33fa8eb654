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
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/configs"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/host/usage"
	"github.com/picketd/picket/agent/internal/images/tags"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/store/leases"
	"github.com/picketd/picket/agent/internal/store/registry"
	"github.com/picketd/picket/agent/internal/workload/promql"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/prunedlog"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/runtime"
)

// Backend executes the requests of the API's clients: writes in the loop; logs, commands and measurements outside of it.
type Backend struct {
	*usage.Meter
	Loop    *Loop
	Runtime core.ContainerRuntime
	PodLogs string
}

// Write passes a write to the loop. If the client disconnects first, the loop may still finish the write, and the result is discarded.
func (b *Backend) Write(ctx context.Context, w cache.Write) (cache.Object, error) {
	if inStore := w.Resource != pods.Resource && w.Resource != events.Resource && w.Resource != leases.ResourceLeases; inStore && w.Pod == nil {
		b.Loop.WaitAfterStart(ctx, cluster.ContentsPresent)
	}
	if w.Resource == leases.ResourceLeases {
		if err := b.Loop.Leases.Access.Confirm(); err != nil {
			return nil, apierrors.NewServiceUnavailable("cannot write Leases at the moment: " + err.Error())
		}
	}
	if ds, ok := w.Object.(*appsv1.DaemonSet); ok && !w.DryRun {
		b.Loop.Tags.Digests.PrefetchLocal(ctx, ds)
	}
	seen, _ := b.Loop.Cache.Get(w.Resource, w.Namespace, w.Name)
	written, err := b.writeInLoop(ctx, w, seen, nil)
	if _, ok := w.Object.(*appsv1.DaemonSet); ok && apierrors.IsInvalid(err) { // the change has failed before
		if moved := b.Loop.Tags.FindMoved(ctx, types.NamespacedName{Namespace: w.Namespace, Name: w.Name}); len(moved) > 0 {
			return b.writeInLoop(ctx, w, seen, moved)
		}
	}
	return written, err
}

// writeInLoop executes a write. seen is the object when the write arrived.
func (b *Backend) writeInLoop(ctx context.Context, w cache.Write, seen cache.Object, moved registry.MovedTags) (cache.Object, error) {
	var written cache.Object
	if err := b.Loop.Do(ctx, func() error {
		b.Loop.Refresh() // first, so that a version that the client has not seen is a conflict
		current, _ := b.Loop.Cache.Get(w.Resource, w.Namespace, w.Name)
		if core.OnlyStatusDiffers(seen, current) && w.ResourceVersion == seen.GetResourceVersion() {
			w.ResourceVersion = current.GetResourceVersion() // a busy host changes the status while each attempt waits for the loop
		}
		return b.Loop.Registry.WithMovedTags(moved, func() (err error) {
			written, err = b.Loop.RouteWrite(w)
			return err
		})
	}); err != nil {
		return nil, err
	}
	return written, nil
}

// Logs copies the log of the container's current attempt or, with Previous, of the previous attempt.
func (b *Backend) Logs(ctx context.Context, p *corev1.Pod, opts *corev1.PodLogOptions, w io.Writer) error {
	status := statusof.Container(p, opts.Container)
	if status == nil {
		return apierrors.NewBadRequest(fmt.Sprintf("container %q in pod %q is not available", opts.Container, p.Name))
	}
	id := status.ContainerID
	if opts.Previous {
		id = previousContainerID(status)
	}
	attempt, ok := pod.Attempt(p, status, id)
	if !ok || b.PodLogs == "" {
		return apierrors.NewBadRequest(fmt.Sprintf("container %q in pod %q has no log", opts.Container, p.Name))
	}
	o := b.logOptions(opts)
	flush := sync.OnceFunc(func() {
		if err := b.Runtime.FlushLog(ctx, pod.ContainerID(id)); err != nil && ctx.Err() == nil {
			b.Loop.Log.Warn("cannot flush the log of an exited container; its last line may be missing", "pod", p.Namespace+"/"+p.Name, "container", opts.Container, "error", err)
		}
	})
	o.Running = func() bool {
		runs := b.isRunning(p, opts.Container, id)
		if !runs {
			flush()
		}
		return runs
	}
	o.Running() // also without Follow, the log of an exited container is read only when it is complete
	path := pod.LogPath(b.PodLogs, p, opts.Container, attempt)
	if pod.IsOfJob(p) && o.TailLines < 0 && o.Since.IsZero() && file.Exists(path+prunedlog.Suffix) { // the reader expects the whole output
		if _, err := io.WriteString(w, prunedlog.Notice); err != nil {
			return err
		}
	}
	err := runtime.ReadLog(ctx, path, o, w)
	if errors.Is(err, runtime.ErrNotFound) {
		return apierrors.NewBadRequest(fmt.Sprintf("the log of container %q in pod %q no longer exists", opts.Container, p.Name))
	}
	return err
}

func (b *Backend) logOptions(opts *corev1.PodLogOptions) runtime.LogOptions {
	o := runtime.LogOptions{
		Follow: opts.Follow && !opts.Previous, Timestamps: opts.Timestamps, TailLines: ptr.Deref(opts.TailLines, -1), LimitBytes: ptr.Deref(opts.LimitBytes, 0),
	}
	switch {
	case opts.SinceTime != nil:
		o.Since = opts.SinceTime.Time
	case opts.SinceSeconds != nil:
		o.Since = b.Loop.Now().Add(-time.Duration(*opts.SinceSeconds) * time.Second)
	}
	if opts.Stream != nil && *opts.Stream != corev1.LogStreamAll {
		o.Stream = strings.ToLower(*opts.Stream)
	}
	return o
}

// previousContainerID returns the ID of the attempt before the one whose log is shown by default.
func previousContainerID(s *corev1.ContainerStatus) string {
	if t := s.LastTerminationState.Terminated; t != nil && t.ContainerID != s.ContainerID {
		return t.ContainerID
	}
	// While the container waits for a restart, its last attempt is both the current and the previous attempt.
	return s.ContainerID
}

// isRunning reports whether the pod's status shows the attempt as running.
func (b *Backend) isRunning(p *corev1.Pod, container, id string) bool {
	now, ok := b.Loop.Cache.Get(pods.Resource, p.Namespace, p.Name)
	if !ok || now.GetUID() != p.UID {
		return false
	}
	s := statusof.Container(now.(*corev1.Pod), container)
	return s != nil && s.ContainerID == id && s.State.Running != nil
}

// Exec runs a command in a running container.
func (b *Backend) Exec(ctx context.Context, p *corev1.Pod, container string, e api.Exec) (int, error) {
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
	return b.Runtime.Exec(ctx, id, runtime.ExecConfig{
		Command: e.Command, TTY: e.TTY, Stdin: e.Stdin, Stdout: e.Stdout, Stderr: e.Stderr, Resize: e.Resize,
	})
}

// Attach connects to the main process of a running container.
func (b *Backend) Attach(ctx context.Context, p *corev1.Pod, container string, s api.Streams) error {
	id, err := runningID(p, container)
	if err != nil {
		return err
	}
	return b.Runtime.Attach(ctx, id, runtime.AttachConfig{Stdin: s.Stdin, Stdout: s.Stdout, Stderr: s.Stderr, Resize: s.Resize})
}

func runningID(p *corev1.Pod, container string) (string, error) {
	status := statusof.Container(p, container)
	if status == nil || status.State.Running == nil {
		return "", apierrors.NewBadRequest(fmt.Sprintf("container %q in pod %q is not running", container, p.Name))
	}
	return pod.ContainerID(status.ContainerID), nil
}

// Dial connects to a port from within the pod's network.
func (b *Backend) Dial(ctx context.Context, p *corev1.Pod, port uint16) (net.Conn, error) {
	conn, err := b.Runtime.Dial(ctx, runtime.PodConfig{UID: string(p.UID), HostNetwork: p.Spec.HostNetwork}, port)
	if err != nil {
		return nil, fmt.Errorf("pod %s: %w", p.Name, err)
	}
	return conn, nil
}

// Why reports the progress of a DaemonSet's rollout and the state of each host, as far as this host knows.
func (b *Backend) Why(ctx context.Context, name types.NamespacedName) (*whyinfo.Why, error) {
	var (
		d        specs.Entry
		statuses []daemonset.Status
		course   daemonset.WaveProgress
	)
	var hold *fleetlevel.Hold
	if err := b.Loop.Do(ctx, func() error {
		known, ok := b.Loop.Specs.Entries[name]
		if !ok || known.Object == nil || known.Job != nil {
			return apierrors.NewNotFound(objects.ResourceDaemonSets, name.Name)
		}
		d, statuses, course = *known, b.Loop.Progress.StatusesOf(known), b.Loop.Progress.CourseOf(known)
		d.Object = d.Object.DeepCopy() // the loop modifies its status
		hold = b.Loop.Hold
		return nil
	}); err != nil {
		return nil, err
	}
	hosts := make(map[string]*corev1.Node, len(statuses))
	for _, s := range statuses { // outside the loop, because a large fleet has many hosts
		hosts[s.Node] = &corev1.Node{}
		if n := b.Loop.NodeObject(s.Node); n != nil {
			hosts[s.Node] = nodes.ForPlacement(n)
		}
	}
	course.Failure = d.Failure()
	d.Judgment.DaemonSet = d.Object
	why := daemonset.NewWhy(d.Judgment, d.Revisions, statuses, hosts, course)
	why.Generation = d.ShownGeneration
	if hold != nil {
		why.Rollout.State, why.Rollout.Message, why.Rollout.Command = reasons.Blocked, hold.String(), "picket status"
	}
	tags.ImagesOfRevision(b.Loop.Tags.Digests.Get(name), specs.CurrentRevision(d.Revisions)).Explain(why, statuses)
	return why, nil
}

// failureLog implements api.Options.FailureLog.
func (b *Backend) failureLog(ctx context.Context, name types.NamespacedName, revision int64) (string, error) {
	e, err := b.Loop.Rollout.Evidence(ctx, name, revision)
	if err == nil && e.Revision == 0 {
		err = apierrors.NewResourceExpired(fmt.Sprintf("%s has no log of revision %d", b.Loop.Node.Name, revision))
	}
	return e.Output(), err
}

// RunQuery implements api.Options.RunQuery.
func (b *Backend) RunQuery(ctx context.Context, query string, targets []wavecheck.Target) ([]wavecheck.Result, error) {
	if !b.Loop.Fleet.SelfIsDoor() {
		return nil, fmt.Errorf("%s is a plain host, and only doors run queries: connect to a door", b.Loop.Node.Name)
	}
	var prometheus promql.Client
	if err := b.Loop.Do(ctx, func() error { prometheus = b.Loop.Rollout.Prometheus; return nil }); err != nil {
		return nil, err
	}
	if err := b.Loop.Rollout.WhyNotQuery(ctx, prometheus, query); err != nil {
		return nil, err
	}
	return prometheus.Run(ctx, query, targets)
}

// baseline implements api.Options.Baseline.
func (b *Backend) baseline(object, old cache.Object) cache.Object {
	return objects.Baseline(b.Loop.Store, object, old)
}

// changes implements api.Options.Changes.
func (b *Backend) changes(ds *appsv1.DaemonSet, from, to *appsv1.ControllerRevision) []revisionmeta.Difference {
	return configs.Compare(b.Loop.Store, ds, from, to)
}

// JobReport implements api.Options.JobReport.
func (b *Backend) JobReport(ctx context.Context, name types.NamespacedName) (*job.Report, error) {
	var report *job.Report
	if err := b.Loop.Do(ctx, func() (err error) { report, err = b.Loop.Jobs.Report(name); return err }); err != nil {
		return nil, err
	}
	return report, nil
}

// NewerHosts implements api.Options.Newer. It returns nil if this host knows all fields of an object. Otherwise this host must not write
// the object, and newer returns the hosts that can.
func (b *Backend) NewerHosts(ctx context.Context, resource schema.GroupResource, namespace, name string) (newer *api.Newer, err error) {
	l := b.Loop
	for kind, r := range objects.Resources {
		if r != resource {
			continue
		}
		ref := manifest.Ref{Kind: kind, Namespace: namespace, Name: name}
		o, _ := l.Store.Get(objects.Key(ref))
		var forUsers *api.Newer
		if kind == manifest.KindConfigMap {
			var isOwn bool
			if err := l.Do(ctx, func() error { forUsers, isOwn = l.Registry.NewerHostsForConfig(ref), l.Written.Has(o); return nil }); err != nil {
				return nil, err
			}
			if isOwn {
				return forUsers, nil
			}
		}
		if fields := objects.UnknownFields(o); len(fields) > 0 {
			return newer, l.Do(ctx, func() error { newer = l.Registry.NewerHosts(o, fields); return nil })
		}
		return forUsers, nil
	}
	return nil, nil
}
