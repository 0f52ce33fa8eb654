package pod

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/runtime"
)

// machine is the state machine of one pod. It has no clock, does no I/O and starts no goroutine. Its inputs are events (events.go and
// events_container.go); nextActions returns the outstanding work as data.
//
// Invariants:
//   - Containers are created and started one at a time, in the order of the template, as in the kubelet. An init container blocks the
//     next container until it has completed or, as a sidecar, started. Ephemeral containers are independent of all others.
//   - Every id that was passed to CreateContainer is a container's current id, or is in removals until the container is removed.
//   - An exit counts only if it belongs to the current attempt.
type machine struct {
	containerSet
	images         imageSet
	stage          Stage
	held           bool // see Begin.Held
	kubeletBackoff bool // containers are restarted with Kubernetes' back-off
	disconnected   bool // containerd is unavailable

	livenessKill string       // the last attempt that has failed its liveness probe
	slow         []slowAction // the first has been slow for longest

	sandbox      step // namespaces and network
	ports        step // host ports, of a pod that was set up without them
	volumes      step
	remount      step // second mount, of volumes that were created before the pod could run
	refresh      step // live update of configMap, secret, ... volumes
	needsRefresh bool
	recheck      step // of the host, while a warm pod waits

	stop      *Stop
	endedAt   time.Time // when a stopped pod's last process had exited and its host ports were free
	unpublish step
	tearDown  step
	cleanUp   step // volumes, files and logs
	gone      bool

	ips        []string // of the pod; the host's with hostNetwork
	startTime  time.Time
	generation int64                 // of the pod, with the changes since the worker started
	conditions []corev1.PodCondition // kept between statuses for their transition times

	wakeAt time.Time   // when nextActions must be called again even if no event arrives; zero means never
	events []kubeEvent // not published yet
	exits  []Exit      // not published yet
}

// imageKey identifies an image to pull. Containers with the same key share one pull.
type imageKey struct {
	Ref    string
	Policy corev1.PullPolicy
}

type image struct {
	step
	key imageKey
	runtime.Image
	reason    string // ErrImagePull, InvalidImageName, ErrImageNeverPull
	message   string
	since     time.Time // when the pull began
	announced bool      // the event Pulling was reported
}

// stepState is the progress of an action that has to succeed once.
type stepState int

const (
	stepPending stepState = iota
	stepRunning
	stepDone
)

// step tracks an action on the whole pod, which is retried until it succeeds.
type step struct {
	state stepState
	retry retry
	err   error // of the last try
}

func (s *step) succeed() { *s = step{state: stepDone} }

func (s *step) fail(now time.Time, d backoffPolicy, err error) {
	s.state, s.err = stepPending, err
	s.retry.recordFailure(now, d, err)
}

// containerState is the state of a container's current attempt.
type containerState string

const (
	// waiting: nothing of this attempt exists.
	waiting containerState = "waiting"
	// creating, starting: the action is in progress; only its result changes the state.
	creating containerState = "creating"
	// created: the task exists and can be started.
	created  containerState = "created"
	starting containerState = "starting"
	running  containerState = "running"
	// exited: the attempt has exited; the next attempt may start at notBefore.
	exited containerState = "exited"
)

// role is the kind of a container in its pod.
type role string

const (
	roleMain role = "main"
	// roleInit must complete before the next container starts.
	roleInit role = "init"
	// roleSidecar is an init container with restartPolicy Always: the next container starts once the sidecar has started.
	roleSidecar role = "sidecar"
	// roleEphemeral is added to a running pod for debugging.
	roleEphemeral role = "ephemeral"
)

// container is one container of the template.
type container struct {
	spec   *corev1.Container
	role   role
	image  imageKey
	target string // targetContainerName of an ephemeral container

	state   containerState
	attempt int
	id      string // of attempt
	inputs  string // hash of the attempt's inputs, see resolver.inputsHash

	lastExit Exit // the last one that was noted

	createsLate  bool // it is created only when it may start, see mountsLate
	followsInit  bool // an init container runs before it, so a warm pod only tries it
	trialPassed  bool // only with createsLate or followsInit, see createTrial
	createdAhead bool // the attempt was not created just before its start, so its inputs have to be verified

	startedAt        time.Time
	readyAt          time.Time // when the attempt became ready for the first time, zero if it never did
	postStart        stepState // of a running attempt; stepDone if there is no hook
	started          bool      // a running attempt's startup probe has succeeded, or there is none
	passing          bool      // its readiness probe succeeds
	readinessFailure string    // why its readiness probe failed the last time
	// health replaces the readiness probe of an attempt with Docker's defaults. unhealthyAt is since when Docker would call the attempt
	// unhealthy; zero if it would not.
	health      *healthCheck
	unhealthyAt time.Time
	// hookFailed is the error of the postStart hook for which the running attempt is being killed.
	hookFailed string
	complete   bool // of roleInit: it exited with code 0
	// unblocked is set once unblocksNext has been true. A sidecar that crashes later is restarted without blocking other containers.
	unblocked bool
	// reset is set from a restart of all containers until this one has been started again.
	reset bool
	// retired is set if the container exited for good under a release that ignored its restartPolicy.
	retired bool
	// terminated is the state of the latest attempt that exited, or nil while an attempt runs. last is that of the attempt before it.
	terminated *corev1.ContainerStateTerminated
	last       *corev1.ContainerStateTerminated
	backoff    restartBackoff
	notBefore  time.Time
	crashLoop  bool // the restart back-off delays the next attempt
	stability  stability

	// failure is why the attempt could not be created or started; create tracks the retry.
	failure *failure
	create  retry
	// kill is set while a running attempt is being terminated.
	kill *killState
	// oom is set if the kernel's OOM killer killed a process of the attempt.
	oom bool
	// earlyExit is an exit that was reported before the result of actionStart.
	earlyExit *exit
	// needsInspect is set if the attempt's state is uncertain, for example because containerd was unavailable.
	needsInspect bool
	inspecting   bool
	inspectRetry retry
}

type failure struct{ reason, message string }

// exit describes the exit of an attempt's process.
type exit struct {
	code   int32
	at     time.Time
	oom    bool
	reason string // if "", it is derived from code and oom
}

// kubeEvent is a Kubernetes Event about the pod.
type kubeEvent struct{ kind, reason, message string }

func newMachine(pod *corev1.Pod, now time.Time) *machine {
	m := &machine{images: imageSet{}, startTime: now, generation: pod.Generation}
	m.containerSet = containerSet{pod: pod, messages: map[string]*pendingMessage{}}
	m.ports.state, m.remount.state = stepDone, stepDone
	m.kubeletBackoff = manifest.HasKubernetesBackOff(pod.Annotations)
	for i := range pod.Spec.InitContainers {
		m.addContainer(&pod.Spec.InitContainers[i], initRole(&pod.Spec.InitContainers[i]))
	}
	for i := range pod.Spec.Containers {
		m.addContainer(&pod.Spec.Containers[i], roleMain)
	}
	for i := range pod.Spec.EphemeralContainers {
		m.addEphemeral(&pod.Spec.EphemeralContainers[i])
	}
	m.initialized = len(pod.Spec.InitContainers) == 0
	for _, key := range volumeImages(pod) {
		m.images[key] = &image{key: key}
	}
	return m
}

// initRole returns the role of an init container.
func initRole(c *corev1.Container) role {
	if podspec.IsSidecar(c) {
		return roleSidecar
	}
	return roleInit
}

func (m *machine) addContainer(spec *corev1.Container, r role) *container {
	c := &container{spec: spec, role: r, state: waiting, image: imageKey{spec.Image, spec.ImagePullPolicy}}
	c.id, c.createsLate = podspec.LongContainerID(m.pod, spec.Name, 0), isCreatedLate(m.pod, spec)
	c.followsInit = followsInit(m.pod, spec.Name)
	m.containers = append(m.containers, c)
	if m.images[c.image] == nil {
		m.images[c.image] = &image{key: c.image}
	}
	return c
}

func (m *machine) report(kind, reason, format string, args ...any) {
	m.events = append(m.events, kubeEvent{kind, reason, fmt.Sprintf(format, args...)})
}
