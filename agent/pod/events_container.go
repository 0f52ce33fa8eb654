package pod

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/runtime"
)

// These are the events of one attempt of a container. As in events.go, an event that comes late or twice does no harm.

// madeOf records the hash of the inputs that an attempt is being created with.
func (m *machine) madeOf(id, inputs string) {
	if c := m.byID(id); c != nil && c.state == creating {
		c.inputs = inputs
	}
}

// containerCreated is the answer to actionCreate.
func (m *machine) containerCreated(id string, err error, now time.Time) {
	c := m.byID(id)
	if c == nil || c.state != creating {
		return
	}
	switch {
	case err == nil:
		c.state = created
		m.report(corev1.EventTypeNormal, "Created", "Created container %s", c.spec.Name)
		if m.stage != StageRun {
			c.failure, c.create = nil, retry{}
		}
	case errors.Is(err, runtime.ErrStart) && m.stage == StageRun:
		m.startFailed(c, err, now)
	case errors.Is(err, runtime.ErrNotFound): // the pod's image or namespaces were removed
		m.images[c.image].step, m.sandbox = step{}, step{}
		m.lost(c, err, now)
	default:
		c.state = waiting
		m.abandon(c, true)
		m.createFailed(c, err, now)
	}
}

// tooLittleMemory is the memory in bytes that a runtime may need to start even the smallest container.
const tooLittleMemory = 8 << 20

// whyNot adds the manifest's field to an error if a memory limit that is too low keeps the container from starting. The runtime's
// error names only a file of the kernel.
func (c *container) whyNot(err error) error {
	limit := c.spec.Resources.Limits.Memory()
	if limit.IsZero() || limit.Value() > tooLittleMemory || !errors.Is(err, runtime.ErrStart) || !strings.Contains(err.Error(), "memory") {
		return err
	}
	return fmt.Errorf("resources.limits.memory is %s, which is %d B, and no container starts with so little (write Mi for mebibytes): %w", limit, limit.Value(), err)
}

func (m *machine) createFailed(c *container, err error, now time.Time) {
	err = c.whyNot(err)
	spacing := createDelays
	if m.stage != StageRun {
		spacing = pullDelays // no user waits for it: retry as rarely as restarts
	}
	c.create.failed(now, spacing, err)
	if c.create.held || m.stop != nil {
		return
	}
	reason := "CreateContainerError"
	switch {
	case errors.Is(err, runtime.ErrConfig):
		reason = "CreateContainerConfigError"
	case errors.Is(err, runtime.ErrStart):
		reason = "RunContainerError"
	}
	c.failure = &failure{reason, err.Error()}
	m.report(corev1.EventTypeWarning, "Failed", "Error: %v", err)
}

// startFailed records the end of an attempt whose process never ran.
func (m *machine) startFailed(c *container, err error, now time.Time) {
	err = c.whyNot(err)
	at := metav1.NewTime(now)
	c.terminated = &corev1.ContainerStateTerminated{
		ExitCode: 128, Reason: "StartError", Message: err.Error(), StartedAt: at, FinishedAt: at, ContainerID: statusID(c.id),
	}
	c.state, c.startedAt, c.readyAt = exited, now, time.Time{}
	m.spaceRestart(c, now)
	c.failure = &failure{"RunContainerError", err.Error()}
	c.create = retry{failedAt: now}
	m.report(corev1.EventTypeWarning, "Failed", "Error: %v", err)
}

// containerStarted is the answer to actionStart.
func (m *machine) containerStarted(id string, err error, now time.Time) {
	c := m.byID(id)
	if c == nil || c.state != starting {
		return
	}
	early := c.early
	c.early = nil
	switch {
	case errors.Is(err, errOutdated):
		m.recreate(c)
	case errors.Is(err, runtime.ErrUnavailable) && early == nil:
		// It is not known whether the process runs: containerd is asked.
		m.runs(c, now)
		c.inspect = true
		c.inspectRetry.failed(now, podDelays, err)
	case errors.Is(err, runtime.ErrNotFound) && early == nil:
		m.lost(c, err, now)
	case err != nil && early == nil:
		m.startFailed(c, err, now)
	default:
		m.runs(c, now)
		m.report(corev1.EventTypeNormal, "Started", "Started container %s", c.spec.Name)
		if early != nil {
			m.exited(id, *early)
		}
	}
}

// lost has a container created again after its image, its namespaces or its unstarted task was removed: at once the first time, after
// a delay from then on.
func (m *machine) lost(c *container, err error, now time.Time) {
	c.state, c.inspect = waiting, false
	m.abandon(c, true)
	m.createAgain(c, err, now)
}

// createAgain records a failed creation, which is retried at once the first time.
func (m *machine) createAgain(c *container, err error, now time.Time) {
	m.createFailed(c, err, now)
	if c.create.failures == 1 {
		c.create.at = now
		if m.stage != StageRun {
			c.failure = nil // not worth reporting yet
		}
	}
}

// runs records that the current attempt runs.
func (m *machine) runs(c *container, startedAt time.Time) {
	c.state, c.startedAt, c.readyAt, c.hookFailed, c.failing = running, startedAt, time.Time{}, "", ""
	c.started, c.passing, c.postStart = c.spec.StartupProbe == nil, false, done
	if l := c.spec.Lifecycle; l != nil && l.PostStart != nil {
		c.postStart = todo
	}
	if c.terminated != nil {
		c.last, c.terminated = c.terminated, nil
	}
	c.failure, c.create, c.crashLoop = nil, retry{}, false
}

// exited handles that the process of attempt id has ended.
func (m *machine) exited(id string, e exit) {
	c := m.byID(id)
	if c == nil {
		return
	}
	switch c.state {
	case starting:
		c.early = &e
		return
	case created:
		m.lost(c, errLost, e.at)
		return
	case running:
	default:
		return
	}
	e.oom = e.oom || c.oom
	if e.reason == "" && c.kill != nil {
		e.reason = c.kill.reason
	}
	c.terminated = &corev1.ContainerStateTerminated{
		ExitCode: e.code, Reason: e.why(), StartedAt: metav1.NewTime(c.startedAt), FinishedAt: metav1.NewTime(e.at),
		ContainerID: statusID(id),
	}
	c.state, c.kill, c.inspect = exited, nil, false
	m.messages[id] = &message{container: c.spec, attempt: c.attempt, code: e.code}
	if c.complete = c.role == roleInit && e.code == 0; c.complete {
		return
	}
	m.spaceRestart(c, e.at)
	if c.hookFailed != "" {
		c.failure, c.create = &failure{"PostStartHookError", c.hookFailed}, retry{failedAt: e.at}
	}
}

// errLost means that a task ended after it was created and before it was started.
var errLost = errors.New("its process ended before it was started")

func (e exit) why() string {
	switch {
	case e.reason != "":
		return e.reason
	case e.oom && e.code != 0:
		return "OOMKilled"
	case e.code == 0:
		return "Completed"
	}
	return "Error"
}

// spaceRestart decides when the next attempt may start, unless the container is over.
func (m *machine) spaceRestart(c *container, finishedAt time.Time) {
	if m.isOver(c) {
		return
	}
	c.stability.exited(finishedAt)
	c.notBefore = c.backoff.exited(attempt{c.id, c.startedAt, c.readyAt, finishedAt}, m.kubelet)
	c.crashLoop = c.notBefore.After(finishedAt)
	if c.crashLoop && m.stop == nil {
		m.report(corev1.EventTypeWarning, "BackOff", "Back-off restarting failed container %s in pod %s", c.spec.Name, m.fullName())
	}
}

// oomKilled handles that the kernel killed a process of attempt id. The event may come after the exit, and even after the next
// attempt has begun.
func (m *machine) oomKilled(id string) {
	if c := m.byID(id); c != nil {
		c.oom = true
	}
	if t := m.terminated(id); t != nil && t.Reason == "Error" {
		t.Reason = "OOMKilled"
	}
}

// terminated returns how attempt id ended. It returns nil if the attempt has not ended, or if it is no longer one of the container's
// last two.
func (m *machine) terminated(id string) *corev1.ContainerStateTerminated {
	for _, c := range m.containers {
		for _, t := range []*corev1.ContainerStateTerminated{c.terminated, c.last} {
			if t != nil && t.ContainerID == statusID(id) {
				return t
			}
		}
	}
	return nil
}

// terminationMessage is the answer to actionReadMessage: the termination message of attempt id.
func (m *machine) terminationMessage(id, message string) {
	delete(m.messages, id)
	if t := m.terminated(id); t != nil && message != "" {
		t.Message = message
	}
}

// logWriterLost handles that a container's log writer died. It cannot be replaced, so the container is restarted.
func (m *machine) logWriterLost(id string, now time.Time) {
	c := m.byID(id)
	if c == nil || c.state != running || c.kill != nil {
		return
	}
	m.end(c, "LogWriterLost", stoppingMessage(c), now.Add(gracePeriod(m.pod)))
	m.report(corev1.EventTypeWarning, "LogWriterLost", "The log writer of container %s died, the container will be restarted", c.spec.Name)
}

// signalled is the answer to actionSignal.
func (m *machine) signalled(id string, err error, now time.Time) {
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
		c.inspect = true // the process is gone; its exit event was missed
		return
	}
	k.retry.failed(now, podDelays, err)
	if !k.retry.held {
		m.report(corev1.EventTypeWarning, "FailedKillPod", "error killing container %s: %v", c.spec.Name, err)
	}
	k.termSent = k.killSent // SIGKILL is repeated in any case
}

// inspected is the answer to actionInspect.
func (m *machine) inspected(id string, s runtime.ContainerStatus, err error, now time.Time) {
	c := m.byID(id)
	if c == nil {
		return
	}
	c.inspecting = false
	lost := exit{code: 255, at: now, reason: "Unknown"}
	switch {
	case errors.Is(err, runtime.ErrNotFound):
		m.exited(id, lost)
	case err != nil, s.State == runtime.ContainerCreated && c.kill != nil && (c.kill.inFlight || c.kill.hook == doing):
		// The signal or hook in progress could reach the process that is started next.
		c.inspect = true
		c.inspectRetry.failed(now, podDelays, err)
		return
	case s.State == runtime.ContainerExited:
		m.exited(id, exitOf(s, now))
	case s.State == runtime.ContainerUnknown:
		m.exited(id, lost)
	case s.State == runtime.ContainerCreated && c.state == running:
		c.state, c.kill = created, nil // the start never arrived
	case s.LogWriterLost:
		m.logWriterLost(id, now)
	}
	c.inspectRetry = retry{}
}

// exitOf returns the exit that containerd recorded.
func exitOf(s runtime.ContainerStatus, now time.Time) exit {
	return exit{code: s.ExitCode, at: happened(s.FinishedAt, now), oom: s.OOMKilled}
}

// happened converts a time from containerd to the clock of now. The result is never after now, and does not move if the clock is set
// later.
func happened(at, now time.Time) time.Time {
	if at.IsZero() {
		return now
	}
	return now.Add(-max(now.Sub(at), 0))
}

// removed is the answer to actionRemove.
func (m *machine) removed(id string, err error, now time.Time) {
	r := m.remainOf(id)
	if r == nil {
		return
	}
	r.removing = false
	if err == nil || errors.Is(err, runtime.ErrNotFound) {
		m.remains = slices.DeleteFunc(m.remains, func(x *remain) bool { return x == r })
		return
	}
	r.retry.failed(now, podDelays, err)
	if !r.retry.held {
		m.report(corev1.EventTypeWarning, "FailedKillPod", "cannot remove container %s: %v", r.container, err)
	}
}
