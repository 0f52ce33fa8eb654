package pod

import (
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/runtime"
)

// actionKind is the kind of an action.
type actionKind string

const (
	actionEnsureImage    actionKind = "ensure image"
	actionSetUpPod       actionKind = "set up pod"
	actionPublishPorts   actionKind = "publish ports"
	actionMountVolumes   actionKind = "mount volumes"
	actionRemountVolumes actionKind = "mount volumes again"
	actionRefreshVolumes actionKind = "refresh volumes"
	actionRecheckHost    actionKind = "check the host again"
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

// action is an operation that the worker has to start now. nextActions does not return it again until its result has arrived as an event.
type action struct {
	kind   actionKind
	reason string // for the log

	image    imageKey // EnsureImage
	prefetch bool     // EnsureImage: it is not needed yet

	withoutPorts bool // SetUpPod
	keepsLayers  bool // TearDownPod: see Stop

	ahead  bool   // MountVolumes: the pod may not run yet. Start: the container was created ahead
	inputs string // Start: the hash of the container's inputs

	container *corev1.Container // Create, PostStart, PreStop, ReadMessage
	name      string            // of the container
	attempt   int
	id        string
	ref       runtime.Image       // Create
	target    string              // Create: the id of the container whose PID namespace it joins, if any
	refs      map[imageKey]string // MountVolumes: the runtime's names of the images
	ips       []string            // Create, PostStart, PreStop, MountVolumes, RefreshVolumes: the pod's addresses
	signal    string              // Signal; "": the container's own stop signal
	deadline  time.Time           // PreStop: when the hook is cancelled
	code      int32               // ReadMessage: the exit code
}

// nextActions returns the actions that are due at now and marks them as begun. It must be called again by m.wakeAt.
func (m *machine) nextActions(now time.Time) []action {
	m.wakeAt = time.Time{}
	n := &stepper{machine: m, now: now}
	if m.stop != nil {
		n.syncTerminating()
	} else {
		n.syncRunning()
	}
	return n.actions
}

// stepper computes the actions of one call of nextActions.
type stepper struct {
	*machine
	now     time.Time
	actions []action
}

func (n *stepper) addAction(a action) { n.actions = append(n.actions, a) }

// isDue reports whether a time has come. If not, it schedules a wake-up for that time. The zero time is always due.
func (n *stepper) isDue(at time.Time) bool {
	if !at.After(n.now) {
		return true
	}
	n.wakeAt = instant.Sooner(n.wakeAt, at)
	return false
}

// tryBegin begins a step if it is pending and its retry is due, and reports whether it did.
func (n *stepper) tryBegin(s *step) bool {
	if s.state != stepPending || !n.isDue(s.retry.at) {
		return false
	}
	s.state = stepRunning
	return true
}

func (n *stepper) syncRunning() {
	if n.isFinished() {
		n.syncFinished()
		return
	}
	for _, key := range n.allImages() {
		n.ensureImage(key)
	}
	if n.stage == StageImages {
		return
	}
	if n.tryBegin(&n.sandbox) {
		n.addAction(action{kind: actionSetUpPod, withoutPorts: n.stage != StageRun, reason: "pod needs namespaces and network"})
	}
	if n.stage == StageRun && n.sandbox.state == stepDone && n.tryBegin(&n.ports) {
		n.addAction(action{kind: actionPublishPorts, reason: "the host ports are free"})
	}
	n.ensureVolumes()
	n.recheckHost()
	if n.isRestartingAll() {
		n.restartAll()
	} else {
		n.advanceAll()
	}
	n.syncContainers()
}

// ensureVolumes creates the pod's volumes and keeps their content up to date, one action at a time.
func (n *stepper) ensureVolumes() {
	// downwardAPI volumes may need the pod's addresses.
	if (n.sandbox.state == stepDone || !needsPodIP(n.pod)) && n.images.firstMissing(volumeImages(n.pod)...) == nil && n.tryBegin(&n.volumes) {
		if n.stage != StageRun && needsRemount(n.pod) {
			n.remount = step{}
		}
		n.addAction(action{kind: actionMountVolumes, reason: "pod needs its volumes", ips: n.ips, refs: n.images.volumeRefs(n.pod), ahead: n.stage != StageRun})
	}
	if n.volumes.state != stepDone || n.refresh.state == stepRunning {
		return
	}
	if n.stage == StageRun && n.tryBegin(&n.remount) {
		n.addAction(action{kind: actionRemountVolumes, reason: "the pod may run", ips: n.ips})
	}
	if n.hasVolumes() && n.needsRefresh && n.isDue(n.refresh.retry.at) {
		n.needsRefresh = false
		n.refresh.state = stepRunning
		n.addAction(action{kind: actionRefreshVolumes, reason: "a ConfigMap or Secret changed", ips: n.ips})
	}
}

// hasVolumes reports whether the volumes are as complete as the pod's stage requires.
func (n *stepper) hasVolumes() bool {
	return n.volumes.state == stepDone && (n.stage != StageRun || n.remount.state == stepDone)
}

// syncContainers runs syncContainer for all containers, reads termination messages and removes old attempts.
func (n *stepper) syncContainers() {
	for _, c := range n.containers {
		n.syncContainer(c)
		n.trackRecovery(c)
	}
	n.readMessages()
	n.removeOldAttempts(false)
}

// advanceAll takes each container one step towards running, in the order of the template.
func (n *stepper) advanceAll() {
	for _, c := range n.containers {
		c.unblocked = c.unblocked || c.unblocksNext()
	}
	n.initialized = n.initialized || n.initComplete()
	if n.stage != StageRun && n.tryFollowers() {
		return
	}
	wait := false
	for _, c := range n.containers {
		switch {
		case c.role == roleEphemeral:
			n.advanceContainer(c)
		case wait || (n.initialized && c.role == roleInit):
		default:
			wait = n.advanceContainer(c) || (!n.initialized && c.isInit() && !c.unblocked)
		}
	}
}

// isInit reports whether a container is one of spec.initContainers.
func (c *container) isInit() bool { return c.role == roleInit || c.role == roleSidecar }

// unblocksNext reports whether the container after this init container may start.
func (c *container) unblocksNext() bool {
	return c.complete || (c.role == roleSidecar && c.state == running && c.started && c.postStart == stepDone)
}

func (n *stepper) readMessages() {
	for id, m := range n.messages {
		if m.state != stepPending {
			continue
		}
		m.state = stepRunning
		n.addAction(action{
			kind: actionReadMessage, container: m.container, name: m.container.Name, attempt: m.attempt, id: id, code: m.code,
			reason: "container exited",
		})
	}
}

func (n *stepper) ensureImage(key imageKey) {
	i := n.images[key]
	if i.state == stepRunning && !i.announced && n.isDue(i.since.Add(pullingEventDelay)) {
		i.announced = true
		n.report(corev1.EventTypeNormal, reasons.Pulling, "Pulling image %q", key.Ref)
	}
	if i.state == stepPending && i.retry.failures > 0 {
		n.isDue(i.retry.failedAt.Add(failureDisplayTime)) // the reason changes then
	}
	if errors.Is(i.err, runtime.ErrInvalidImageName) || !n.tryBegin(&i.step) {
		return
	}
	i.since, i.announced = n.now, false
	n.isDue(n.now.Add(pullingEventDelay))
	n.addAction(action{kind: actionEnsureImage, image: key, prefetch: n.stage == StageImages, reason: "containers need the image"})
}

// pullingEventDelay is how long it may take to ensure an image before the event Pulling is reported.
const pullingEventDelay = time.Second

// syncContainer starts the hooks, signals and inspections that are due for an existing container.
func (n *stepper) syncContainer(c *container) {
	if c.state != running && (c.state != created || n.stage == StageRun) {
		return
	}
	if c.readyAt.IsZero() && c.kill == nil && c.isReady() {
		c.readyAt = n.now
	}
	if c.needsInspect && !c.inspecting && n.isDue(c.inspectRetry.at) {
		c.needsInspect, c.inspecting = false, true
		n.addAction(action{kind: actionInspect, name: c.spec.Name, id: c.id, reason: "containerd may have missed the container's exit"})
	}
	if c.kill != nil {
		n.advanceKill(c)
		return
	}
	if c.state == running && c.postStart == stepPending && !c.needsInspect && !c.inspecting { // it is known to run
		c.postStart = stepRunning
		n.addAction(n.actionOn(actionPostStart, c, "container is running"))
	}
}

func (n *stepper) actionOn(kind actionKind, c *container, reason string) action {
	return action{kind: kind, container: c.spec, name: c.spec.Name, attempt: c.attempt, id: c.id, ips: n.ips, reason: reason}
}

// advanceContainer takes a container one step towards running. It returns true if the containers after it must wait.
func (n *stepper) advanceContainer(c *container) bool {
	switch c.state {
	case creating, starting:
		return true
	case running:
		return c.postStart != stepDone
	case created:
		if c.createdAhead && c.createsLate { // an older release created it
			n.recreateContainer(c)
			return n.advanceContainer(c)
		}
		if n.stage != StageRun {
			return false
		}
		if n.held && c.role != roleEphemeral {
			return true
		}
		if n.sandbox.state != stepDone || n.ports.state != stepDone { // an adopted container may not have its host ports yet
			return true
		}
		if c.createdAhead && !n.hasVolumes() {
			return true
		}
		a := n.actionOn(actionStart, c, "container is created")
		a.ahead, a.inputs = c.createdAhead, c.inputs
		c.state, c.createdAhead = starting, false
		n.addAction(a)
		return true
	case exited:
		if n.isDone(c) {
			return false
		}
		if c.failure != nil {
			n.isDue(c.create.failedAt.Add(failureDisplayTime)) // the reason changes then
		}
		if !n.isDue(c.notBefore) {
			return false
		}
		// A failed start left nothing worth keeping.
		n.newAttempt(c, c.terminated != nil && c.terminated.Reason == reasons.StartError)
		return n.advanceContainer(c)
	case waiting:
		return n.beginCreate(c)
	}
	return false
}

// beginCreate begins to create a container once everything that it needs exists. It returns true if the containers after it must wait.
func (n *stepper) beginCreate(c *container) bool {
	i := n.images[c.image]
	if i.state != stepDone {
		return i.state == stepRunning // as in the kubelet, the next container waits for this pull, but not for its back-off
	}
	if n.sandbox.state != stepDone || !n.hasVolumes() {
		return true
	}
	if r := n.removalOf(c.id); r != nil { // it must be removed first
		return r.outdated && r.retry.failures == 0 // as in the kubelet, a failed container does not block the next
	}
	trial := (c.createsLate || c.followsInit) && n.stage != StageRun
	target, hasTarget := n.targetOf(c)
	if !hasTarget || (trial && (c.trialPassed || n.hasTrial(c))) || !n.isDue(c.create.at) {
		return false
	}
	a := n.actionOn(actionCreate, c, createReason(c))
	a.ref, a.target = i.Image, target
	if trial {
		a.kind, a.name, a.attempt = actionTry, trialName(a.name), 0
		a.id = podspec.LongContainerID(n.pod, a.name, 0)
	}
	c.state, c.createdAhead = creating, n.stage != StageRun
	n.addAction(a)
	return true
}

func createReason(c *container) string {
	if c.terminated == nil {
		return "container does not exist"
	}
	return "the previous attempt exited: " + c.terminated.Reason
}

// removeOldAttempts removes the containers of old attempts; all of them if the pod is stopping. Otherwise it removes those that are
// replaced or marked immediate. Except for outdated containers, that waits while a container is being created or started, so as not to
// delay it.
func (n *stepper) removeOldAttempts(all bool) {
	busy := !all && slices.ContainsFunc(n.containers, func(c *container) bool {
		return c.state == creating || (c.state == created && n.stage == StageRun) || c.state == starting
	})
	newest := map[string]int{}
	for _, r := range n.removals {
		newest[r.container] = max(newest[r.container], r.attempt)
	}
	for _, r := range n.removals {
		c := n.byName(r.container)
		replaced := c == nil || c.state == running || r.attempt < newest[r.container]
		if r.removing || (busy && !r.outdated) || (n.messages[r.id] != nil && !all) || !(all || r.immediate || replaced) || !n.isDue(r.retry.at) {
			continue
		}
		r.removing = true
		n.addAction(action{kind: actionRemove, name: r.container, attempt: r.attempt, id: r.id, reason: "attempt has finished"})
	}
}
