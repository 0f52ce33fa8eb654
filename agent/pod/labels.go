package pod

import (
	"context"
	"errors"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/runtime"
)

// ContainerLabeler is an optional interface of Runtime. Without it, containers keep the labels that they were created with.
type ContainerLabeler interface {
	// LabelContainer sets labels of an existing container. An empty value removes a label.
	LabelContainer(ctx context.Context, id string, labels map[string]string) error
}

// relabelRetry is the pause after containerd has failed to label a container.
const relabelRetry = 5 * time.Second

// revisionLabels are the labels of a container that change when its pod is kept for another revision. They are written together, because
// the override's number refers to the revision.
type revisionLabels struct{ revision, override string }

func revisionLabelsOf(p *corev1.Pod) revisionLabels {
	return revisionLabels{p.Labels[appsv1.ControllerRevisionHashLabelKey], p.Annotations[LabelOverride]}
}

// relabeler gives a pod's containers its current revisionLabels, from which an agent rebuilds a lost record. It runs on the worker's
// goroutine, and labels one container at a time.
type relabeler struct {
	worker *Worker
	known  map[string]revisionLabels // by container ID
	// stale is set once any container may have other labels than the pod. A container that was being created may have them, too.
	stale bool
	busy  bool
}

func newRelabeler(w *Worker, adopted []runtime.ContainerStatus) *relabeler {
	r := &relabeler{worker: w, known: map[string]revisionLabels{}}
	for _, c := range adopted {
		if revision, marked := c.Labels[LabelRevision]; marked {
			r.known[c.ID] = revisionLabels{revision, c.Labels[LabelOverride]}
			r.stale = r.stale || r.known[c.ID] != revisionLabelsOf(w.pod)
		}
	}
	return r
}

// sync begins to label the next container that needs it.
func (r *relabeler) sync(ctx context.Context, m *machine) {
	w := r.worker
	wanted := revisionLabelsOf(w.exec.latest.Load())
	r.stale = r.stale || wanted != revisionLabelsOf(w.pod)
	labeler, ok := w.cfg.Runtime.(ContainerLabeler)
	if !r.stale || !ok || r.busy || ctx.Err() != nil {
		return
	}
	for id := range r.known {
		if m.byID(id) == nil {
			delete(r.known, id)
		}
	}
	for _, c := range m.containers {
		if id := c.id; c.state != waiting && c.state != creating && r.known[id] != wanted {
			r.busy = true
			go r.labelOrPause(ctx, labeler, id, wanted)
			return
		}
	}
}

// labelOrPause labels a container. After an error it pauses, and sync tries again.
func (r *relabeler) labelOrPause(ctx context.Context, labeler ContainerLabeler, id string, wanted revisionLabels) {
	call, cancel := context.WithTimeout(ctx, actionTimeout)
	defer cancel()
	err := labeler.LabelContainer(call, id, map[string]string{LabelRevision: wanted.revision, LabelOverride: wanted.override})
	done := err == nil || errors.Is(err, runtime.ErrNotFound)
	if !done && ctx.Err() == nil {
		r.worker.log.Warn("cannot update the revision in a container's labels; retrying", "container", id, "error", err)
		chans.Sleep(ctx, relabelRetry)
	}
	r.worker.post(func(*machine, time.Time) {
		r.busy = false
		if done {
			r.known[id] = wanted
		} else {
			delete(r.known, id) // the call may have had an effect
		}
	})
}
