package pod

import (
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/runtime"
)

// actionKind is a kind of effect; Worker.perform carries out each.
type actionKind string

const (
	actionEnsureImage    actionKind = "ensure image"
	actionSetUpPod       actionKind = "set up pod"
	actionPublishPorts   actionKind = "publish ports"
	actionMountVolumes   actionKind = "mount volumes"
	actionRemountVolumes actionKind = "mount volumes again"
	actionRefreshVolumes actionKind = "refresh volumes"
	actionTry            actionKind = "create trial container"
	actionCreate         actionKind = "create container"
	actionStart          actionKind = "start container"
	actionPostStart      actionKind = "run postStart hook"
	actionPreStop        actionKind = "run preStop hook"
	actionSignal         actionKind = "signal container"
	actionInspect        actionKind = "inspect container"
	actionRemove         actionKind = "remove container"
	actionReadMessage    actionKind = "read termination message"
	actionUnpublishPorts actionKind = "unpublish ports"
	actionTearDownPod    actionKind = "tear down pod"
	actionCleanUp        actionKind = "clean up files"
)

// action is an effect that the worker has to start now. Its result comes back as one of the machine's events; until then next does
// not return the action again.
type action struct {
	kind   actionKind
	reason string // for the log

	image    imageKey // EnsureImage
	prefetch bool     // EnsureImage: it is not needed yet

	withoutPorts bool // SetUpPod

	ahead  bool   // MountVolumes: the pod may not run yet. Start: the container was created ahead
	inputs string // Start: what the container was created with

	container *corev1.Container // Create, PostStart, PreStop, ReadMessage
	name      string            // of the container
	attempt   int
	id        string
	ref       runtime.Image       // Create
	target    string              // Create: the id of the container whose processes it sees, "" for only its own
	refs      map[imageKey]string // MountVolumes: the runtime's names of the images
	ips       []string            // Create, PostStart, PreStop, MountVolumes, RefreshVolumes: the pod's addresses
	signal    string              // Signal; "": the container's own stop signal
	deadline  time.Time           // PreStop: when the hook is cancelled
	code      int32               // ReadMessage: the exit code
}

// next returns the actions that are due at now, and marks them as begun. m.wake is when to call it again at the latest.
func (m *machine) next(now time.Time) []action {
	m.wake = time.Time{}
	n := &stepper{machine: m, now: now}
	if m.stop != nil {
		n.stopping()
	} else {
		n.running()
	}
	return n.actions
}

// stepper is the state of one call of next.
type stepper struct {
	*machine
	now     time.Time
	actions []action
}

func (n *stepper) do(a action) { n.actions = append(n.actions, a) }

// due reports whether a time has come. If not, it has next called again at that time. The zero time is always due.
func (n *stepper) due(at time.Time) bool {
	if !at.After(n.now) {
		return true
	}
	if n.wake.IsZero() || at.Before(n.wake) {
		n.wake = at
	}
	return false
}

// ready begins a step if it is still to be done and its retry is due. It reports whether it did.
func (n *stepper) ready(s *step) bool {
	if s.state != todo || !n.due(s.retry.at) {
		return false
	}
	s.begin()
	return true
}

func (n *stepper) running() {
	if n.isFinished() {
		n.finish()
		return
	}
	for _, key := range n.allImages() {
		n.ensureImage(key)
	}
	if n.stage == StageImages {
		return
	}
	if n.ready(&n.sandbox) {
		n.do(action{kind: actionSetUpPod, withoutPorts: n.stage != StageRun, reason: "pod needs namespaces and network"})
	}
	if n.stage == StageRun && n.sandbox.state == done && n.ready(&n.ports) {
		n.do(action{kind: actionPublishPorts, reason: "the host ports are free"})
	}
	n.ensureVolumes()
	n.advanceAll()
	n.lookAfter()
}

// ensureVolumes creates the pod's volumes and keeps their content up to date, one action at a time.
func (n *stepper) ensureVolumes() {
	// downwardAPI volumes may need the pod's addresses.
	if (n.sandbox.state == done || !needsPodIP(n.pod)) && n.missingImage(volumeImages(n.pod)...) == nil && n.ready(&n.volumes) {
		if n.stage != StageRun && needsRemount(n.pod) {
			n.remount = step{}
		}
		n.do(action{kind: actionMountVolumes, reason: "pod needs its volumes", ips: n.ips, refs: n.refs(), ahead: n.stage != StageRun})
	}
	if n.volumes.state != done || n.refresh.state == doing {
		return
	}
	if n.stage == StageRun && n.ready(&n.remount) {
		n.do(action{kind: actionRemountVolumes, reason: "the pod may run", ips: n.ips})
	}
	if n.hasVolumes() && n.stale && n.due(n.refresh.retry.at) {
		n.stale = false
		n.refresh.begin()
		n.do(action{kind: actionRefreshVolumes, reason: "a ConfigMap or Secret changed", ips: n.ips})
	}
}

// hasVolumes reports whether the volumes are as complete as the pod's stage requires.
func (m *machine) hasVolumes() bool {
	return m.volumes.state == done && (m.stage != StageRun || m.remount.state == done)
}

// lookAfter starts what is due for running containers, reads termination messages and removes old attempts.
func (n *stepper) lookAfter() {
	for _, c := range n.containers {
		n.attend(c)
		n.trackRecovery(c)
	}
	n.readMessages()
	n.removeRemains(false)
}

// advanceAll takes all containers one step towards running, in their order.
func (n *stepper) advanceAll() {
	for _, c := range n.containers {
		c.opened = c.opened || c.opensTheWay()
	}
	n.initialized = n.initialized || n.initComplete()
	wait := false
	for _, c := range n.containers {
		switch {
		case c.role == roleEphemeral:
			n.advance(c)
		case wait || n.initialized && c.role == roleInit:
		default:
			wait = n.advance(c) || !n.initialized && c.isInit() && !c.opened
		}
	}
}

// initComplete reports whether all init containers have completed or, as sidecars, started.
func (m *machine) initComplete() bool {
	return !slices.ContainsFunc(m.containers, func(c *container) bool { return c.isInit() && !c.opened })
}

// isInit reports whether a container is one of spec.initContainers.
func (c *container) isInit() bool { return c.role == roleInit || c.role == roleSidecar }

// opensTheWay reports whether the container after this init container may start.
func (c *container) opensTheWay() bool {
	return c.complete || c.role == roleSidecar && c.state == running && c.started && c.postStart == done
}

func (n *stepper) readMessages() {
	for id, m := range n.messages {
		if m.state != todo {
			continue
		}
		m.state = doing
		n.do(action{
			kind: actionReadMessage, container: m.container, name: m.container.Name, attempt: m.attempt, id: id, code: m.code,
			reason: "container ended",
		})
	}
}

func (n *stepper) ensureImage(key imageKey) {
	i := n.images[key]
	if i.state == doing && !i.announced && n.due(i.since.Add(pullShown)) {
		i.announced = true
		n.report(corev1.EventTypeNormal, "Pulling", "Pulling image %q", key.Ref)
	}
	if i.state == todo && i.retry.failures > 0 {
		n.due(i.retry.failedAt.Add(failureShown)) // the reason changes then
	}
	if errors.Is(i.err, runtime.ErrInvalidImageName) || !n.ready(&i.step) {
		return
	}
	i.since, i.announced = n.now, false
	n.due(n.now.Add(pullShown))
	n.do(action{kind: actionEnsureImage, image: key, prefetch: n.stage == StageImages, reason: "containers need the image"})
}

// pullShown is how long it may take to ensure an image before the event Pulling is reported.
const pullShown = time.Second

// attend starts what is due for a container that exists: its hooks and signals, and an inspection if its state is uncertain.
func (n *stepper) attend(c *container) {
	if c.state != running && (c.state != created || n.stage == StageRun) {
		return
	}
	if c.readyAt.IsZero() && c.kill == nil && c.ready() {
		c.readyAt = n.now
	}
	if c.inspect && !c.inspecting && n.due(c.inspectRetry.at) {
		c.inspect, c.inspecting = false, true
		n.do(action{kind: actionInspect, name: c.spec.Name, id: c.id, reason: "containerd may have missed its exit"})
	}
	if c.kill != nil {
		n.endNow(c)
		return
	}
	if c.state == running && c.postStart == todo && !c.inspect && !c.inspecting { // it is known to run
		c.postStart = doing
		n.do(n.actionOn(actionPostStart, c, "container runs"))
	}
}

func (n *stepper) actionOn(kind actionKind, c *container, reason string) action {
	return action{kind: kind, container: c.spec, name: c.spec.Name, attempt: c.attempt, id: c.id, ips: n.ips, reason: reason}
}

// advance takes a container one step towards running. It returns true if the containers after it must wait.
func (n *stepper) advance(c *container) bool {
	switch c.state {
	case creating, starting:
		return true
	case running:
		return c.postStart != done
	case created:
		if c.ahead && c.late { // an older release created it
			n.recreate(c)
			return n.advance(c)
		}
		if n.stage != StageRun {
			return false
		}
		if n.sandbox.state != done || n.ports.state != done { // an adopted container may not have its host ports yet
			return true
		}
		if c.ahead && !n.hasVolumes() {
			return true
		}
		a := n.actionOn(actionStart, c, "container is created")
		a.ahead, a.inputs = c.ahead, c.inputs
		c.state, c.ahead = starting, false
		n.do(a)
		return true
	case exited:
		if n.isOver(c) {
			return false
		}
		if c.failure != nil {
			n.due(c.create.failedAt.Add(failureShown)) // the reason changes then
		}
		if !n.due(c.notBefore) {
			return false
		}
		// A failed start left nothing worth keeping.
		n.newAttempt(c, c.terminated != nil && c.terminated.Reason == "StartError")
		return n.advance(c)
	case waiting:
		return n.create(c)
	}
	return false
}

// create begins to create a container once everything that it needs exists. It returns true if the containers after it must wait.
func (n *stepper) create(c *container) bool {
	i := n.images[c.image]
	if i.state != done {
		return i.state == doing // as the kubelet: the next container waits for this one's pull, not for its back-off
	}
	if n.sandbox.state != done || !n.hasVolumes() {
		return true
	}
	if r := n.remainOf(c.id); r != nil { // it must be removed first
		return r.outdated && r.retry.failures == 0 // as the kubelet: the next container does not wait for one that has failed
	}
	trial := c.late && n.stage != StageRun
	target, there := n.targetOf(c)
	if !there || trial && (c.tried || n.hasTrial(c)) || !n.due(c.create.at) {
		return false
	}
	a := action{
		kind: actionCreate, container: c.spec, name: c.spec.Name, attempt: c.attempt, id: c.id, ref: i.Image, target: target, ips: n.ips,
		reason: createReason(c),
	}
	if trial {
		a.kind, a.name, a.attempt = actionTry, trialName(a.name), 0
		a.id = n.newID(a.name, 0)
	}
	c.state, c.ahead = creating, n.stage != StageRun
	n.do(a)
	return true
}

func createReason(c *container) string {
	if c.terminated == nil {
		return "container is not there"
	}
	return "the previous attempt ended: " + c.terminated.Reason
}

// removeRemains removes the containers of old attempts. all: the pod stops, and all of them are removed. Otherwise it removes those
// that have a running replacement or nothing worth keeping, and only while no container is being created or started, because users
// wait for that. An outdated container is removed at once.
func (n *stepper) removeRemains(all bool) {
	busy := !all && slices.ContainsFunc(n.containers, func(c *container) bool {
		return c.state == creating || c.state == created && n.stage == StageRun || c.state == starting
	})
	newest := map[string]int{}
	for _, r := range n.remains {
		newest[r.container] = max(newest[r.container], r.attempt)
	}
	for _, r := range n.remains {
		c := n.byName(r.container)
		replaced := c == nil || c.state == running || r.attempt < newest[r.container]
		if r.removing || busy && !r.outdated || n.messages[r.id] != nil && !all || !(all || r.now || replaced) || !n.due(r.retry.at) {
			continue
		}
		r.removing = true
		n.do(action{kind: actionRemove, name: r.container, attempt: r.attempt, id: r.id, reason: "attempt is over"})
	}
}
