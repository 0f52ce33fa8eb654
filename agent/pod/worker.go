package pod

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"path/filepath"
	"reflect"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/containertext"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/runtime"
)

// Worker runs one pod. Only its goroutine accesses the machine; other goroutines post events to it and read snapshots. Each action runs on
// its own goroutine, so that no event, such as a stop, waits for a slow pull.
type Worker struct {
	cfg  *Config
	pod  *corev1.Pod
	log  *slog.Logger
	exec *executor

	mu             sync.Mutex
	events         []event
	objectsChanged bool
	status         corev1.PodStatus
	livenessKill   string // see machine

	wakeCh chan struct{} // wakes the worker's goroutine
	done   chan struct{}

	cancel       context.CancelFunc // cancels all actions, see Abandon
	cancelStarts context.CancelFunc // cancels the actions that are useless once the pod stops

	reported preparedReport
}

// event applies an input to the machine. It is called on the worker's goroutine.
type event func(m *machine, now time.Time)

// Start starts a pod, or takes over the containers that an earlier agent left. The worker calls back (OnStatus, OnEvent, OnGone, ...) from
// its own goroutine only.
func Start(cfg *Config, pod *corev1.Pod, begin Begin) *Worker {
	now := time.Now()
	w := &Worker{
		cfg: cfg, pod: pod.DeepCopy(), log: cfg.Log.With("pod", pod.Namespace+"/"+pod.Name),
		wakeCh: make(chan struct{}, 1), done: make(chan struct{}),
		objectsChanged: begin.Stage != StageRun && len(begin.Adopted) > 0, // perhaps, since the containers were created
	}
	images := &imagePuller{
		cfg: cfg, pod: w.pod, startedAt: now, onUnusableSecret: w.reportUnusableSecret, expedited: make(chan struct{}),
		isWarm: func() bool { return w.Status().Phase == "" }, // a pod has no status before it may run
	}
	w.exec = &executor{cfg: cfg, pod: w.pod, dir: filepath.Join(cfg.Dir, string(pod.UID)), log: w.log, images: images, oldPodWrites: begin.OldPodWrites}
	w.exec.layers = cmp.Or(begin.Layers, string(pod.UID))
	w.exec.latest.Store(w.pod)
	images.latest = w.exec.latest.Load
	m := newMachine(w.pod, now)
	m.stage, m.held = begin.Stage, begin.Held
	known, err := readCheckpoint(w.exec.dir, string(pod.UID))
	if err != nil {
		w.log.Warn("rebuilding the pod's state from its containers", "error", err)
		m.report(corev1.EventTypeWarning, reasons.StateRebuilt, "%v", err)
	}
	if known != nil || len(begin.Adopted) > 0 {
		m.restore(known, begin.Adopted, now)
	}
	if begin.Stop != nil {
		m.stopRequested(*begin.Stop)
		m.blameEarlierStop(*begin.Stop)
	}
	w.status = w.statusOf(m, now)

	all, cancel := context.WithCancel(context.Background())
	starts, cancelStarts := context.WithCancel(all)
	w.cancel, w.cancelStarts = cancel, cancelStarts
	go w.run(all, starts, m, newRelabeler(w, begin.Adopted))
	return w
}

// Stop terminates the pod: it sends the stop signal to all containers and SIGKILL at the deadline, then removes the pod's resources and
// calls OnGone. A second call can only make the times earlier.
func (w *Worker) Stop(s Stop) {
	w.post(func(m *machine, _ time.Time) { m.stopRequested(s) })
	w.cancelStarts() // after post, so that the machine does not report the canceled actions as failures
}

// Event delivers a containerd event about one of the pod's containers, or about the connection to containerd.
func (w *Worker) Event(e runtime.Event) {
	w.post(func(m *machine, now time.Time) {
		switch e.Kind {
		case runtime.EventExit:
			m.containerExited(e.ContainerID, exit{code: e.ExitCode, at: toLocalClock(e.At, now)})
		case runtime.EventOOM:
			m.oomKilled(e.ContainerID)
		case runtime.EventLogWriterLost:
			m.logWriterLost(e.ContainerID, now)
		case runtime.EventConnected:
			m.containerdConnected()
		case runtime.EventDisconnected:
			m.disconnected = true // the containers may still run; actions fail with ErrUnavailable and wait
		}
	})
}

// ObjectsChanged notifies the worker that a ConfigMap or Secret was created, changed or deleted.
func (w *Worker) ObjectsChanged() {
	w.mu.Lock()
	w.objectsChanged = true
	w.mu.Unlock()
	chans.Signal(w.wakeCh)
}

// ImagesChanged notifies the worker that missing images may be available now.
func (w *Worker) ImagesChanged() {
	w.post(func(m *machine, _ time.Time) {
		for _, i := range m.images {
			i.retry.at = time.Time{}
		}
	})
}

// Label replaces the pod's labels and annotations, for downwardAPI volumes and new containers. Existing containers get a new revision
// in their labels. Calls must not be concurrent.
func (w *Worker) Label(labels, annotations map[string]string) {
	p := w.exec.latest.Load().DeepCopy()
	p.Labels, p.Annotations = maps.Clone(labels), maps.Clone(annotations)
	w.exec.latest.Store(p)
	w.post(func(m *machine, _ time.Time) { m.kubeletBackoff = manifest.HasKubernetesBackOff(p.Annotations) })
	w.ObjectsChanged()
}

// Observe sets the observedGeneration of the pod's status. Call it after the calls that apply the changes of that generation.
func (w *Worker) Observe(generation int64) {
	w.post(func(m *machine, _ time.Time) { m.generation = generation })
}

// Status returns the pod's status as it was last published. The caller owns it.
func (w *Worker) Status() corev1.PodStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	return *w.status.DeepCopy()
}

// FailedLiveness reports whether a container ID of the pod's status is the last one that this worker has killed for its liveness probe. As in
// Kubernetes, the status does not show that.
func (w *Worker) FailedLiveness(containerID string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.livenessKill != "" && containerID == statusID(w.livenessKill)
}

// Abandon stops the worker and leaves the pod running, for an agent that shuts down. Wait for Done afterwards.
func (w *Worker) Abandon() { w.cancel() }

// Done returns a channel that is closed when the worker's last goroutine has exited.
func (w *Worker) Done() <-chan struct{} { return w.done }

func (w *Worker) post(e event) {
	w.mu.Lock()
	w.events = append(w.events, e)
	w.mu.Unlock()
	chans.Signal(w.wakeCh)
}

// takeEvents removes and returns the queued events.
func (w *Worker) takeEvents() []event {
	w.mu.Lock()
	defer w.mu.Unlock()
	events := w.events
	w.events = nil
	if w.objectsChanged {
		w.objectsChanged = false
		events = append(events, func(m *machine, _ time.Time) { m.objectsChanged(w.exec.outdatedContainers(m)) })
	}
	return events
}

// run is the worker's goroutine. It returns when the pod is gone or abandoned and no action is in progress.
func (w *Worker) run(all, starts context.Context, m *machine, labels *relabeler) {
	defer close(w.done)
	defer w.cancel()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	p := &publisher{worker: w}
	probes := newProber(w.cfg, func(x probeReport) { w.post(func(m *machine, now time.Time) { m.probeReported(x, now) }) })
	defer func() { <-probes.stop() }()
	inFlight := 0
	abandoned := all.Done()
	for {
		now := time.Now()
		if all.Err() == nil {
			for _, a := range m.nextActions(now) {
				inFlight++
				go w.runAction(all, starts, a, func() { inFlight-- })
			}
			probes.syncProbes(m.desiredProbes())
			labels.sync(starts, m)
			p.publish(all, m, now)
		} else {
			p.publishExits(all, m)
		}
		if inFlight == 0 && !p.saving && !p.recording && !labels.busy && (m.gone || all.Err() != nil) {
			p.saveFinal(m, now)
			return
		}
		if wake := m.wakeAt; wake.IsZero() {
			timer.Stop()
		} else {
			timer.Reset(wake.Sub(now))
		}
		select {
		case <-w.wakeCh:
		case <-timer.C: // a stale timer is harmless: nextActions finds nothing due
		case <-abandoned:
			abandoned = nil
		}
		now = time.Now()
		for _, e := range w.takeEvents() {
			e(m, now)
		}
	}
}

// publisher reports changes through the callbacks in Config and saves status.json, on the worker's goroutine.
type publisher struct {
	worker     *Worker
	saved      checkpoint // as last written to status.json
	saving     bool
	ended      bool
	gone       bool
	unrecorded []Exit // they wait for the batch that is being recorded
	recording  bool
	published  bool // OnStatus was called before or, for a pod that may not run yet, OnPrepared
}

func (p *publisher) publish(ctx context.Context, m *machine, now time.Time) {
	w := p.worker
	p.publishExits(ctx, m)
	if m.stage == StageRun {
		p.publishPod(m, now)
	} else {
		p.publishWarm(m)
	}
	p.save(m, w.Status())
	if m.gone && !p.gone {
		p.gone = true
		w.cancel() // nobody waits for the worker after OnGone, so it must end at once
		w.log.Info("pod removed")
		if w.cfg.OnGone != nil {
			w.cfg.OnGone(string(w.pod.UID))
		}
	}
}

// publishPod reports on a pod that may run. It calls OnEnded first, because the next pod waits for that.
func (p *publisher) publishPod(m *machine, now time.Time) {
	w := p.worker
	if !m.endedAt.IsZero() && !p.ended {
		p.ended = true
		if w.cfg.OnEnded != nil {
			w.cfg.OnEnded(string(w.pod.UID))
		}
	}
	for _, n := range m.events {
		if w.cfg.OnEvent != nil {
			w.cfg.OnEvent(w.pod, n.kind, n.reason, n.message)
		}
	}
	m.events = nil
	status := m.status(w.cfg.Host(), now)
	w.mu.Lock()
	changed := !equality.Semantic.DeepEqual(w.status, status)
	w.status, w.livenessKill = status, m.livenessKill
	w.mu.Unlock()
	if (changed || !p.published) && w.cfg.OnStatus != nil {
		p.published = true
		w.cfg.OnStatus(string(w.pod.UID), *status.DeepCopy())
	}
}

// statusOf returns the pod's status. It is empty for a pod that may not run yet.
func (w *Worker) statusOf(m *machine, now time.Time) corev1.PodStatus {
	if m.stage != StageRun {
		return corev1.PodStatus{}
	}
	return m.status(w.cfg.Host(), now)
}

// save writes status.json on a goroutine of its own if its content changed, one write at a time.
func (p *publisher) save(m *machine, status corev1.PodStatus) {
	s := m.toCheckpoint(status)
	if p.saving || m.gone || m.stage == StageImages || reflect.DeepEqual(s, p.saved) {
		return
	}
	p.saved, p.saving = s, true
	go func() {
		p.worker.exec.saveCheckpoint(s)
		p.worker.post(func(*machine, time.Time) { p.saving = false })
	}()
}

// saveFinal updates status.json before the worker exits.
func (p *publisher) saveFinal(m *machine, now time.Time) {
	if !m.gone && m.stage != StageImages {
		p.worker.exec.saveCheckpoint(m.toCheckpoint(p.worker.statusOf(m, now)))
	}
}

// actionTimeout limits every action except pulls and hooks, because containerd may accept a call and never respond.
const actionTimeout = 2 * time.Minute

// runAction performs an action and posts its result. finished is called on the worker's goroutine, after the machine got the result.
func (w *Worker) runAction(all, starts context.Context, a action, finished func()) {
	ctx := all
	switch a.kind {
	case actionEnsureImage, actionSetUpPod, actionPublishPorts, actionMountVolumes, actionRemountVolumes, actionRefreshVolumes, actionTry,
		actionCreate, actionPostStart:
		ctx = starts
	}
	ctx, cancel := withActionTimeout(ctx, a)
	defer cancel()
	began := time.Now()
	result, err := w.performWatched(ctx, a)
	log := w.log.With("action", string(a.kind), "reason", a.reason, "took", time.Since(began))
	if a.name != "" {
		log = log.With("container", a.name, "attempt", a.attempt)
	}
	if a.image.Ref != "" {
		log = log.With("image", a.image.Ref)
	}
	if err != nil {
		log.Debug("pod action failed", "error", containertext.Omit(err.Error())) // failures that concern users are reported as events
	} else {
		log.Debug("pod action done")
	}
	w.post(func(m *machine, now time.Time) {
		result(m, now)
		finished()
	})
}

// withActionTimeout sets the action's time limit: none for a pull or a postStart hook, the action's deadline for a preStop hook.
func withActionTimeout(ctx context.Context, a action) (context.Context, context.CancelFunc) {
	switch a.kind {
	case actionEnsureImage, actionPostStart:
		return context.WithCancel(ctx)
	case actionPreStop:
		return context.WithDeadline(ctx, a.deadline)
	}
	return context.WithTimeout(ctx, actionTimeout)
}
