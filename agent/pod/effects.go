package pod

import (
	"context"
	"time"

	"github.com/picketd/picket/runtime"
)

// effectTimeout limits every action except pulls and hooks, because containerd may accept a call and never respond.
const effectTimeout = 2 * time.Minute

// runAction performs an action and posts its result. finished is called on the worker's goroutine, after the machine got the result.
func (w *Worker) runAction(all, starts context.Context, a action, finished func()) {
	ctx := all
	switch a.kind {
	case actionEnsureImage, actionSetUpPod, actionPublishPorts, actionMountVolumes, actionRemountVolumes, actionRefreshVolumes, actionTry,
		actionCreate, actionPostStart:
		ctx = starts
	}
	bounded, cancel := withActionTimeout(ctx, a)
	defer cancel()
	ctx = bounded
	began := time.Now()
	answer, err := w.perform(ctx, a)
	log := w.log.With("action", string(a.kind), "reason", a.reason, "took", time.Since(began))
	if a.name != "" {
		log = log.With("container", a.name, "attempt", a.attempt)
	}
	if a.image.Ref != "" {
		log = log.With("image", a.image.Ref)
	}
	if err != nil {
		log.Debug("pod action failed", "error", err) // failures that concern users are reported as events
	} else {
		log.Debug("pod action done")
	}
	w.post(func(m *machine, now time.Time) {
		answer(m, now)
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
	return context.WithTimeout(ctx, effectTimeout)
}

// perform runs an action. The error is only for the log; the returned event passes it to the machine.
func (w *Worker) perform(ctx context.Context, a action) (event, error) {
	switch a.kind {
	case actionEnsureImage:
		img, err := w.ensureImage(ctx, a)
		return func(m *machine, now time.Time) { m.imageEnsured(a.image, img, err, now) }, err
	case actionSetUpPod:
		s, err := w.setUpPod(ctx, a.withoutPorts)
		omitted := append(w.newResolver(s.IPs).dnsWarnings(defaultHostFiles), missingLimitEvents(w.pod, s.MissingControllers)...)
		return func(m *machine, now time.Time) {
			m.podSetUp(s.IPs, err, now)
			if err == nil {
				m.events = append(m.events, omitted...)
			}
		}, err
	case actionPublishPorts:
		_, err := w.setUpPod(ctx, false)
		return func(m *machine, now time.Time) { m.portsPublished(err, now) }, err
	case actionMountVolumes:
		err := w.mountVolumes(ctx, a)
		return func(m *machine, now time.Time) { m.volumesMounted(err, now) }, err
	case actionRemountVolumes:
		err := w.newVolumes(a.ips).mountAll(ctx)
		return func(m *machine, now time.Time) { m.volumesRemounted(err, now) }, err
	case actionRefreshVolumes:
		err := w.newVolumes(a.ips).refreshAll(ctx)
		return func(m *machine, now time.Time) { m.volumesRefreshed(err, now) }, err
	case actionReadMessage:
		message := w.terminationMessage(ctx, a)
		return func(m *machine, _ time.Time) { m.messageRead(a.id, message) }, nil
	case actionUnpublishPorts:
		err := w.cfg.Runtime.UnpublishPorts(ctx, podConfig(w.pod, w.cfg.Host()))
		return func(m *machine, now time.Time) { m.portsUnpublished(err, now) }, err
	case actionTearDownPod:
		err := w.cfg.Runtime.TearDownPod(ctx, podConfig(w.pod, w.cfg.Host()))
		return func(m *machine, now time.Time) { m.tornDown(err, now) }, err
	case actionCleanUp:
		err := w.cleanUp()
		return func(m *machine, now time.Time) { m.cleanedUp(err, now) }, err
	}
	return w.performOnContainer(ctx, a)
}

func (w *Worker) performOnContainer(ctx context.Context, a action) (event, error) {
	switch a.kind {
	case actionCreate:
		inputs := w.newResolver(a.ips).inputsHash(a.container) // read first, in case they change during create
		err := w.newResolver(a.ips).redactError(a.container, w.createContainer(ctx, a))
		return func(m *machine, now time.Time) {
			m.recordInputs(a.id, inputs)
			m.containerCreated(a.id, err, now)
		}, err
	case actionTry:
		inputs := w.newResolver(a.ips).inputsHash(a.container)
		err := w.newResolver(a.ips).redactError(a.container, w.createTrial(ctx, a))
		return func(m *machine, now time.Time) { m.containerTried(a, inputs, err, now) }, err
	case actionStart:
		err := w.newResolver(a.ips).redactError(a.container, w.startContainer(ctx, a))
		return func(m *machine, now time.Time) { m.containerStarted(a.id, err, now) }, err
	case actionPostStart:
		err := w.runHook(ctx, *a.container.Lifecycle.PostStart, a.id, a.container, first(a.ips))
		return func(m *machine, now time.Time) { m.postStartRan(a.id, err, now) }, err
	case actionPreStop:
		err := w.runHook(ctx, *a.container.Lifecycle.PreStop, a.id, a.container, first(a.ips))
		return func(m *machine, _ time.Time) { m.preStopRan(a.id, err) }, err
	case actionSignal:
		err := w.cfg.Runtime.SignalContainer(ctx, a.id, a.signal)
		return func(m *machine, now time.Time) { m.containerSignalled(a.id, err, now) }, err
	case actionInspect:
		s, err := w.cfg.Runtime.ContainerStatus(ctx, a.id)
		return func(m *machine, now time.Time) { m.containerInspected(a.id, s, err, now) }, err
	case actionRemove:
		err := w.removeContainer(ctx, a)
		return func(m *machine, now time.Time) { m.containerRemoved(a.id, err, now) }, err
	}
	panic("pod: no effect for action " + string(a.kind))
}

func (w *Worker) mountVolumes(ctx context.Context, a action) error {
	if err := w.mountImages(ctx, a.refs); err != nil {
		return err
	}
	if a.ahead {
		return w.newVolumes(a.ips).mountAhead(ctx, w.oldPodWrites)
	}
	return w.newVolumes(a.ips).mountAll(ctx)
}

func (w *Worker) startContainer(ctx context.Context, a action) error {
	if a.ahead {
		if err := w.verifyInputs(a); err != nil {
			return err
		}
	}
	return w.cfg.Runtime.StartContainer(ctx, a.id)
}

func (w *Worker) ensureImage(ctx context.Context, a action) (runtime.Image, error) {
	if a.prefetch && w.cfg.Prefetch != nil {
		select {
		case w.cfg.Prefetch <- struct{}{}:
			defer func() { <-w.cfg.Prefetch }()
		case <-w.expedited:
		case <-ctx.Done():
			return runtime.Image{}, ctx.Err()
		}
	}
	return w.ensureTagged(ctx, runtime.ImageRequest{
		Ref: a.image.Ref, Policy: runtime.PullPolicy(a.image.Policy), Credentials: w.pullCredentials(),
		RegistryOnly: w.cfg.OnlyFromRegistry != nil && w.cfg.OnlyFromRegistry(w.pod),
	})
}

func (w *Worker) setUpPod(ctx context.Context, withoutPorts bool) (runtime.PodStatus, error) {
	host := w.cfg.Host()
	if err := w.newResolver(nil).checkHostname(); err != nil {
		return runtime.PodStatus{}, err
	}
	config := podConfig(w.pod, host)
	if withoutPorts {
		config.Ports = nil
	}
	s, err := w.cfg.Runtime.SetUpPod(ctx, config)
	if w.pod.Spec.HostNetwork {
		s.IPs = host.IPs
	}
	return s, err
}
