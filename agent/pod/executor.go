package pod

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/sys/hostport"
	"github.com/picketd/picket/runtime"
)

// executor performs the actions of one pod on the runtime and on the pod's files. It is safe for concurrent use.
type executor struct {
	cfg *Config
	pod *corev1.Pod
	// latest is the pod with its current labels and annotations. Nothing else of the pod changes.
	latest       atomic.Pointer[corev1.Pod]
	dir          string // of this pod, under Config.Dir
	log          *slog.Logger
	images       *imagePuller
	oldPodWrites []string // see Begin
	layers       string   // see Begin

	// filesMu keeps status.json from being written after its directory was removed.
	filesMu sync.Mutex
	removed bool
	// payloadMu is held while a volume of API objects is changed: containers are created concurrently.
	payloadMu sync.Mutex
}

// perform runs an action. The error is only for the log; the returned event passes it to the machine.
func (x *executor) perform(ctx context.Context, a action) (event, error) {
	switch a.kind {
	case actionEnsureImage:
		img, err := x.images.ensureImage(ctx, a)
		return func(m *machine, now time.Time) { m.imageEnsured(a.image, img, err, now) }, err
	case actionSetUpPod:
		s, err := x.setUpPod(ctx, a.withoutPorts)
		omitted := append(x.newResolver(s.IPs).dnsWarnings(defaultHostFiles), missingLimitEvents(x.pod, s.MissingControllers)...)
		return func(m *machine, now time.Time) {
			m.podSetUp(s.IPs, err, now)
			if err == nil {
				m.events = append(m.events, omitted...)
			}
		}, err
	case actionPublishPorts:
		_, err := x.setUpPod(ctx, false)
		return func(m *machine, now time.Time) { m.portsPublished(err, now) }, err
	case actionMountVolumes:
		err := x.mountVolumes(ctx, a)
		return func(m *machine, now time.Time) { m.volumesMounted(err, now) }, err
	case actionRemountVolumes:
		err := x.newVolumes(a.ips).mountAll(ctx)
		return func(m *machine, now time.Time) { m.volumesRemounted(err, now) }, err
	case actionRefreshVolumes:
		x.payloadMu.Lock()
		defer x.payloadMu.Unlock()
		err := x.newVolumes(a.ips).refreshAll(ctx)
		return func(m *machine, now time.Time) { m.volumesRefreshed(err, now) }, err
	case actionRecheckHost:
		err := x.recheckHostPaths(ctx)
		return func(m *machine, now time.Time) { m.hostRechecked(x.outdatedContainers(m), err, now) }, err
	case actionReadMessage:
		message := x.terminationMessage(ctx, a)
		return func(m *machine, _ time.Time) { m.messageRead(a.id, message) }, nil
	case actionUnpublishPorts:
		err := x.cfg.Runtime.UnpublishPorts(ctx, podConfig(x.pod, x.cfg.Host()))
		return func(m *machine, now time.Time) { m.portsUnpublished(err, now) }, err
	case actionTearDownPod:
		warnings, err := x.tearDownPod(ctx, a)
		return func(m *machine, now time.Time) {
			m.events = append(m.events, warnings...)
			m.tornDown(err, now)
		}, err
	case actionCleanUp:
		err := x.cleanUp()
		return func(m *machine, now time.Time) { m.cleanedUp(err, now) }, err
	}
	return x.performOnContainer(ctx, a)
}

func (x *executor) performOnContainer(ctx context.Context, a action) (event, error) {
	switch a.kind {
	case actionCreate:
		inputs := x.newResolver(a.ips).inputsHash(a.container) // read first, in case they change during create
		health, err := x.healthCheckOf(ctx, a)
		if err == nil {
			err = x.newResolver(a.ips).redactError(a.container, x.createContainer(ctx, a))
		}
		return func(m *machine, now time.Time) {
			m.recordInputs(a.id, inputs, health)
			m.containerCreated(a.id, err, now)
		}, err
	case actionTry:
		inputs := x.newResolver(a.ips).inputsHash(a.container)
		err := x.newResolver(a.ips).redactError(a.container, x.createTrial(ctx, a))
		return func(m *machine, now time.Time) { m.containerTried(a, inputs, err, now) }, err
	case actionStart:
		err := x.newResolver(a.ips).redactError(a.container, x.startContainer(ctx, a))
		return func(m *machine, now time.Time) { m.containerStarted(a.id, err, now) }, err
	case actionPostStart:
		err := x.runHook(ctx, *a.container.Lifecycle.PostStart, a.id, a.container, first(a.ips))
		return func(m *machine, now time.Time) { m.postStartRan(a.id, err, now) }, err
	case actionPreStop:
		err := x.runHook(ctx, *a.container.Lifecycle.PreStop, a.id, a.container, first(a.ips))
		return func(m *machine, _ time.Time) { m.preStopRan(a.id, err) }, err
	case actionSignal:
		err := x.cfg.Runtime.SignalContainer(ctx, a.id, a.signal)
		return func(m *machine, now time.Time) { m.containerSignalled(a.id, err, now) }, err
	case actionInspect:
		s, err := x.cfg.Runtime.ContainerStatus(ctx, a.id)
		return func(m *machine, now time.Time) { m.containerInspected(a.id, s, err, now) }, err
	case actionRemove:
		err := x.removeContainer(ctx, a)
		return func(m *machine, now time.Time) { m.containerRemoved(a.id, err, now) }, err
	}
	panic("pod: no effect for action " + string(a.kind))
}

func (x *executor) mountVolumes(ctx context.Context, a action) error {
	if err := x.mountImages(ctx, a.refs); err != nil {
		return err
	}
	if a.ahead {
		return x.newVolumes(a.ips).mountAhead(ctx, x.oldPodWrites)
	}
	return x.newVolumes(a.ips).mountAll(ctx)
}

func (x *executor) startContainer(ctx context.Context, a action) error {
	if a.ahead {
		if err := x.verifyInputs(a); err != nil {
			return err
		}
	}
	if err := x.usePermit(a.name); err != nil {
		return err
	}
	err := x.cfg.Runtime.StartContainer(ctx, a.id)
	if err != nil && errors.Is(ctx.Err(), context.Canceled) && IsOfJob(x.pod) { // the agent stops, and the next one finds out whether it runs
		return errors.Join(err, runtime.ErrUnavailable)
	}
	return err
}

func (x *executor) setUpPod(ctx context.Context, withoutPorts bool) (runtime.PodStatus, error) {
	host := x.cfg.Host()
	if err := x.newResolver(nil).checkHostname(); err != nil {
		return runtime.PodStatus{}, err
	}
	config := podConfig(x.pod, host)
	if withoutPorts && len(config.Ports) > 0 {
		ctx, config.Ports = hostport.PublishLater(ctx), nil
	}
	s, err := x.cfg.Runtime.SetUpPod(ctx, config)
	if x.pod.Spec.HostNetwork {
		s.IPs = host.IPs
	}
	return s, err
}
