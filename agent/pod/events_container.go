package pod

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/runtime"
)

// These events concern one attempt of a container. An event that arrives late or twice is ignored.

// recordInputs records the hash of the inputs that an attempt is being created with, and its health check.
func (s *containerSet) recordInputs(id, inputs string, health *healthCheck) {
	if c := s.byID(id); c != nil && c.state == creating {
		c.inputs, c.health = inputs, health
	}
}

// containerCreated handles the result of actionCreate.
func (m *machine) containerCreated(id string, err error, now time.Time) {
	c := m.byID(id)
	if c == nil || c.state != creating {
		return
	}
	switch {
	case err == nil:
		c.state = created
		m.report(corev1.EventTypeNormal, reasons.Created, "Created container %s", c.spec.Name)
		if m.stage != StageRun {
			c.failure, c.create = nil, retry{}
		}
	case errors.Is(err, runtime.ErrStart) && m.stage == StageRun:
		m.startFailed(c, err, now)
	case errors.Is(err, runtime.ErrNotFound): // the pod's image or namespaces were removed
		m.images[c.image].step, m.sandbox = step{}, step{}
		m.containerLost(c, err, now)
	default:
		c.state = waiting
		m.queueRemoval(c, true)
		m.createFailed(c, err, now)
	}
}

// tooLittleMemory is the memory in bytes that a runtime may need to start even the smallest container.
const tooLittleMemory = 8 << 20

// explainStartError adds the manifest's field to an error caused by a very low memory limit. The runtime only reports a cgroup file.
func (c *container) explainStartError(err error) error {
	limit := c.spec.Resources.Limits.Memory()
	if limit.IsZero() || limit.Value() > tooLittleMemory || !errors.Is(err, runtime.ErrStart) || !strings.Contains(err.Error(), "memory") {
		return err
	}
	return fmt.Errorf("resources.limits.memory is %s (%d B), which is too little to start a container (use Mi for mebibytes): %w", limit, limit.Value(), err)
}

func (m *machine) createFailed(c *container, err error, now time.Time) {
	err = c.explainStartError(err)
	backoff := createDelays
	if m.stage != StageRun {
		backoff = pullDelays // no user is waiting, so retry less often
	}
	c.create.recordFailure(now, backoff, err)
	if c.create.awaitsContainerd || m.stop != nil {
		return
	}
	reason := reasons.CreateContainerError
	switch {
	case errors.Is(err, runtime.ErrConfig):
		reason = reasons.CreateContainerConfigError
	case errors.Is(err, runtime.ErrStart):
		reason = reasons.RunContainerError
	}
	c.failure = &failure{reason, err.Error()}
	m.report(corev1.EventTypeWarning, reasons.Failed, "Error: %v", err)
}

// startFailed records the termination of an attempt whose process never ran.
func (m *machine) startFailed(c *container, err error, now time.Time) {
	err = c.explainStartError(err)
	at := metav1.NewTime(now)
	c.terminated = &corev1.ContainerStateTerminated{
		ExitCode: 128, Reason: reasons.StartError, Message: err.Error(), StartedAt: at, FinishedAt: at, ContainerID: statusID(c.id),
	}
	if errors.Is(err, errNoPermit) {
		c.terminated.ExitCode, c.terminated.Reason = 255, reasons.Unknown
	}
	c.state, c.startedAt, c.readyAt, c.reset = exited, now, time.Time{}, false
	m.scheduleRestart(c, now)
	c.failure = &failure{reasons.RunContainerError, err.Error()}
	c.create = retry{failedAt: now}
	m.report(corev1.EventTypeWarning, reasons.Failed, "Error: %v", err)
}

// containerStarted handles the result of actionStart.
func (m *machine) containerStarted(id string, err error, now time.Time) {
	c := m.byID(id)
	if c == nil || c.state != starting {
		return
	}
	early := c.earlyExit
	c.earlyExit = nil
	switch {
	case errors.Is(err, errOutdated):
		m.recreateContainer(c)
	case errors.Is(err, runtime.ErrUnavailable) && early == nil:
		// It is unknown whether the process runs, so the container is inspected.
		c.markRunning(now)
		c.needsInspect = true
		c.inspectRetry.recordFailure(now, podDelays, err)
	case errors.Is(err, runtime.ErrNotFound) && early == nil:
		m.containerLost(c, err, now)
	case err != nil && early == nil:
		m.startFailed(c, err, now)
	default:
		c.markRunning(now)
		m.report(corev1.EventTypeNormal, reasons.Started, "Started container %s", c.spec.Name)
		if early != nil {
			m.containerExited(id, *early)
		}
	}
}

// containerLost schedules the recreation of a container whose image, namespaces or unstarted task were removed.
func (m *machine) containerLost(c *container, err error, now time.Time) {
	c.state, c.needsInspect = waiting, false
	m.queueRemoval(c, true)
	m.retryCreate(c, err, now)
}

// retryCreate records a failed creation. The first retry is immediate, later retries back off.
func (m *machine) retryCreate(c *container, err error, now time.Time) {
	m.createFailed(c, err, now)
	if c.create.failures == 1 {
		c.create.at = now
		if m.stage != StageRun {
			c.failure = nil // not worth reporting yet
		}
	}
}

// markRunning records that the current attempt is running.
func (c *container) markRunning(startedAt time.Time) {
	c.state, c.startedAt, c.readyAt, c.hookFailed, c.readinessFailure = running, startedAt, time.Time{}, "", ""
	c.started, c.passing, c.postStart = c.spec.StartupProbe == nil, false, stepDone
	c.unhealthyAt = time.Time{}
	if l := c.spec.Lifecycle; l != nil && l.PostStart != nil {
		c.postStart = stepPending
	}
	if c.terminated != nil {
		c.last, c.terminated = c.terminated, nil
	}
	c.failure, c.create, c.crashLoop, c.reset = nil, retry{}, false, false
}

// containerExited handles the exit of the process of attempt id.
func (m *machine) containerExited(id string, e exit) {
	c := m.byID(id)
	if c == nil {
		return
	}
	switch c.state {
	case starting:
		c.earlyExit = &e
		return
	case created:
		m.containerLost(c, errLost, e.at)
		return
	case running:
	default:
		return
	}
	stoppedWithAll := m.isRestartingAll() // such an exit is not a failure of this container
	e.oom = e.oom || c.oom
	if e.reason == "" && c.kill != nil {
		e.reason = c.kill.reason
	}
	c.terminated = &corev1.ContainerStateTerminated{
		ExitCode: e.code, Reason: e.terminatedReason(), StartedAt: metav1.NewTime(c.startedAt), FinishedAt: metav1.NewTime(e.at),
		ContainerID: statusID(id),
	}
	m.noteExit(c)
	c.state, c.kill, c.needsInspect = exited, nil, false
	m.messages[id] = &pendingMessage{container: c.spec, attempt: c.attempt, code: e.code}
	c.complete = c.role == roleInit && e.code == 0 && !c.restartsAll()
	if c.complete || stoppedWithAll {
		return
	}
	m.scheduleRestart(c, e.at)
	if c.hookFailed != "" {
		c.failure, c.create = &failure{reasons.PostStartHookError, c.hookFailed}, retry{failedAt: e.at}
	}
}

// errLost means that a task exited after it was created and before it was started.
var errLost = errors.New("the container's process exited before it was started")

func (e exit) terminatedReason() string {
	switch {
	case e.reason != "":
		return e.reason
	case e.oom && e.code != 0:
		return reasons.OOMKilled
	case e.code == 0:
		return reasons.Completed
	}
	return reasons.Error
}

// scheduleRestart sets when the next attempt may start, unless the container will not be restarted.
func (m *machine) scheduleRestart(c *container, finishedAt time.Time) {
	if m.isDone(c) {
		return
	}
	c.stability.recordExit(finishedAt)
	c.notBefore = c.backoff.recordExit(attemptTimes{c.id, c.startedAt, c.readyAt, finishedAt}, m.kubeletBackoff)
	c.crashLoop = c.notBefore.After(finishedAt)
	if c.crashLoop && m.stop == nil {
		m.report(corev1.EventTypeWarning, reasons.BackOff, "Back-off restarting failed container %s in pod %s", c.spec.Name, formatPod(m.pod))
	}
}

// oomKilled handles an OOM kill in attempt id. The event may arrive after the exit, and even after the next attempt has begun.
func (m *machine) oomKilled(id string) {
	if c := m.byID(id); c != nil {
		c.oom = true
	}
	if t := m.terminationOf(id); t != nil && t.Reason == reasons.Error {
		t.Reason = reasons.OOMKilled
		m.noteLateOOM(id)
	}
}

// messageRead handles the result of actionReadMessage.
func (s *containerSet) messageRead(id, message string) {
	delete(s.messages, id)
	if t := s.terminationOf(id); t != nil && message != "" {
		t.Message = message
	}
}

// logWriterLost handles the exit of a container's log writer. The writer cannot be replaced, so the container is restarted.
func (m *machine) logWriterLost(id string, now time.Time) {
	c := m.byID(id)
	if c == nil || c.state != running || c.kill != nil {
		return
	}
	m.killContainer(c, reasons.LogWriterLost, stoppingMessage(c), now.Add(gracePeriod(m.pod)))
	m.report(corev1.EventTypeWarning, reasons.LogWriterLost, "The log writer of container %s exited unexpectedly; the container will be restarted", c.spec.Name)
}

// containerSignalled handles the result of actionSignal.
func (m *machine) containerSignalled(id string, err error, now time.Time) {
	c := m.byID(id)
	if c == nil || c.kill == nil {
		return
	}
	k := c.kill
	k.inFlight = false
	if err == nil {
		return
	}
	if errors.Is(err, runtime.ErrNotFound) {
		c.needsInspect = true // the process is gone; its exit event was missed
		return
	}
	k.retry.recordFailure(now, podDelays, err)
	if !k.retry.awaitsContainerd {
		m.report(corev1.EventTypeWarning, reasons.FailedKillPod, "error killing container %s: %v", c.spec.Name, err)
	}
	k.termSent = k.killSent // SIGKILL is repeated in any case
}

// containerInspected handles the result of actionInspect.
func (m *machine) containerInspected(id string, s runtime.ContainerStatus, err error, now time.Time) {
	c := m.byID(id)
	if c == nil {
		return
	}
	c.inspecting = false
	lost := exit{code: 255, at: now, reason: reasons.Unknown}
	switch {
	case errors.Is(err, runtime.ErrNotFound):
		m.containerExited(id, lost)
	case err != nil, s.State == runtime.ContainerCreated && c.kill != nil && (c.kill.inFlight || c.kill.hook == stepRunning):
		// The signal or hook in progress could reach the process that is started next.
		c.needsInspect = true
		c.inspectRetry.recordFailure(now, podDelays, err)
		return
	case s.State == runtime.ContainerExited:
		m.containerExited(id, exitOf(s, now))
	case s.State == runtime.ContainerUnknown:
		m.containerExited(id, lost)
	case s.State == runtime.ContainerCreated && c.state == running:
		c.state, c.kill = created, nil // the start request never reached containerd
	case s.LogWriterLost:
		m.logWriterLost(id, now)
	}
	c.inspectRetry = retry{}
}

// exitOf returns the exit that containerd recorded.
func exitOf(s runtime.ContainerStatus, now time.Time) exit {
	return exit{code: s.ExitCode, at: toLocalClock(s.FinishedAt, now), oom: s.OOMKilled}
}

// toLocalClock expresses a time from containerd on the monotonic clock of now. The result is never after now.
func toLocalClock(at, now time.Time) time.Time {
	if at.IsZero() {
		return now
	}
	return now.Add(-max(now.Sub(at), 0))
}

// containerRemoved handles the result of actionRemove.
func (m *machine) containerRemoved(id string, err error, now time.Time) {
	r := m.removalOf(id)
	if r == nil {
		return
	}
	r.removing = false
	if err == nil || errors.Is(err, runtime.ErrNotFound) {
		m.removals = slices.DeleteFunc(m.removals, func(x *removal) bool { return x == r })
		return
	}
	r.retry.recordFailure(now, podDelays, err)
	if !r.retry.awaitsContainerd {
		m.report(corev1.EventTypeWarning, reasons.FailedKillPod, "cannot remove container %s: %v", r.container, err)
	}
}
