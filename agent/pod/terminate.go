package pod

import (
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/runtime"
)

// minimumGrace is the minimum time between the stop signal and SIGKILL, as in the kubelet. It applies even if the preStop hook or the
// containers that stop first have used up the grace period.
const minimumGrace = 2 * time.Second

// killState tracks the termination of a running container: the preStop hook, the stop signal, then SIGKILL at the deadline.
type killState struct {
	reason       string // becomes the terminated reason; if empty, the exit code decides
	request      string // why the container is stopped, for its exit record
	deadline     time.Time
	hook         stepState
	earliestKill time.Time // SIGKILL is not sent earlier
	inFlight     bool
	termSent     bool
	killSent     bool
	retry        retry
}

// killContainer begins to terminate a running container, with SIGKILL at the deadline, and records the event Killing. If the container is
// already terminating, only an earlier deadline has an effect.
func (m *machine) killContainer(c *container, reason, message string, deadline time.Time) {
	if c.kill != nil {
		c.kill.deadline = instant.Min(c.kill.deadline, deadline)
		return
	}
	c.kill = &killState{reason: reason, request: message, deadline: deadline, hook: stepDone}
	if m.stop != nil {
		c.kill.request = m.stop.Reason
	}
	if l := c.spec.Lifecycle; l != nil && l.PreStop != nil {
		c.kill.hook = stepPending
	}
	m.report(corev1.EventTypeNormal, reasons.Killing, "%s", message)
}

func stoppingMessage(c *container) string { return "Stopping container " + c.spec.Name }

// advanceKill takes the next step of a container's termination, if one is due.
func (n *stepper) advanceKill(c *container) {
	k := c.kill
	if k.inFlight || !n.isDue(k.nextStepAt()) {
		return
	}
	switch {
	case k.killSent: // a process in a system call may not exit at once; inspect it and repeat
		c.needsInspect = true
		n.sendSIGKILL(c, "container has not exited after SIGKILL")
	case k.termSent:
		if n.isDue(instant.Max(k.deadline, k.earliestKill)) {
			n.sendSIGKILL(c, "grace period has expired")
		}
	case k.retry.failures > 0 && n.isDue(k.deadline):
		n.sendSIGKILL(c, "the stop signal could not be sent")
	case n.delaysStopSignal(c):
	default:
		k.termSent = true
		k.earliestKill = n.now.Add(minimumGrace)
		n.isDue(instant.Max(k.deadline, k.earliestKill))
		n.sendSignal(c, stopSignal(c.spec), "pod or container is stopping")
	}
}

// nextStepAt returns when the next step may be due. SIGKILL does not wait for the retry of a failed stop signal.
func (k *killState) nextStepAt() time.Time {
	if !k.killSent && !k.retry.awaitsContainerd && k.deadline.Before(k.retry.at) {
		return k.deadline
	}
	return k.retry.at
}

// delaysStopSignal starts the preStop hook and reports whether the stop signal must wait for the hook or for other containers. The signal
// waits at most for the grace period.
func (n *stepper) delaysStopSignal(c *container) bool {
	k := c.kill
	over := n.isDue(k.deadline)
	if k.hook == stepPending && !over {
		k.hook = stepRunning
		a := n.actionOn(actionPreStop, c, "container is stopping")
		a.deadline = k.deadline
		n.addAction(a)
	}
	return !over && (k.hook == stepRunning || !n.canSignal(c))
}

// canSignal reports whether the container may get its stop signal. When the pod stops, a sidecar waits until the main containers and all
// later sidecars have exited.
func (n *stepper) canSignal(c *container) bool {
	if n.stop == nil || c.role != roleSidecar {
		return true
	}
	after := n.containers[slices.Index(n.containers, c)+1:]
	return !slices.ContainsFunc(after, func(o *container) bool {
		return o.role != roleInit && o.role != roleEphemeral && (o.state == running || o.state == creating || o.state == starting)
	})
}

func (n *stepper) sendSIGKILL(c *container, reason string) {
	k := c.kill
	k.killSent = true
	k.retry.at = n.now.Add(sigkillInterval)
	n.isDue(k.retry.at)
	n.sendSignal(c, "SIGKILL", reason)
}

func (n *stepper) sendSignal(c *container, signal, reason string) {
	c.kill.inFlight = true
	n.addAction(action{kind: actionSignal, name: c.spec.Name, id: c.id, signal: signal, reason: reason})
}

// syncTerminating stops all containers in parallel, then removes the pod's host ports, containers, namespaces and volumes.
func (n *stepper) syncTerminating() {
	if n.gone {
		return
	}
	for _, c := range n.containers {
		switch c.state {
		case running:
			if n.isDue(n.stop.NotBefore) {
				n.stopContainer(c)
			}
			n.syncContainer(c)
		case created, exited:
			n.queueRemoval(c, false)
			c.state = waiting
		}
	}
	if slices.ContainsFunc(n.containers, func(c *container) bool { return c.state != waiting }) {
		return
	}
	if (n.endedAt.IsZero() && !n.releasePorts()) || !n.isDue(n.endedAt.Add(n.stop.Linger)) {
		return
	}
	n.removeOldAttempts(true)
	if len(n.removals) > 0 || slices.Contains([]stepState{n.sandbox.state, n.ports.state, n.volumes.state, n.remount.state, n.refresh.state}, stepRunning) {
		return
	}
	if n.tryBegin(&n.tearDown) {
		n.addAction(action{kind: actionTearDownPod, keepsLayers: n.stop.KeepsLayers, reason: n.stop.Reason})
	}
	if n.tearDown.state == stepDone && n.tryBegin(&n.cleanUp) {
		n.addAction(action{kind: actionCleanUp, reason: n.stop.Reason})
	}
	n.gone = n.cleanUp.state == stepDone
}

// stopContainer begins to terminate a running container of a stopping pod.
func (n *stepper) stopContainer(c *container) {
	n.killContainer(c, "", stoppingMessage(c), n.stop.Deadline)
	if n.isLeftoverEphemeral(c) {
		c.kill.termSent, c.kill.deadline, c.kill.earliestKill = true, n.now, time.Time{}
	}
}

// releasePorts removes containers whose process may still run, then unpublishes the host ports. It reports whether both are done.
func (n *stepper) releasePorts() bool {
	if slices.ContainsFunc(n.removals, func(r *removal) bool { return r.alive }) {
		n.removeOldAttempts(true)
		return false
	}
	if n.stage == StageRun && n.unpublish.state != stepDone && hasHostPorts(n.pod) {
		if n.sandbox.state != stepRunning && n.ports.state != stepRunning && n.tryBegin(&n.unpublish) {
			n.addAction(action{kind: actionUnpublishPorts, reason: n.stop.Reason})
		}
		return false
	}
	n.endedAt = n.now
	return true
}

// stopSignal returns lifecycle.stopSignal, or "" for the image's stop signal.
func stopSignal(c *corev1.Container) string {
	if c.Lifecycle != nil && c.Lifecycle.StopSignal != nil {
		return string(*c.Lifecycle.StopSignal)
	}
	return ""
}

// preStopRan handles the result of actionPreStop. The container is terminated even if the hook failed.
func (m *machine) preStopRan(id string, err error) {
	c := m.byID(id)
	if c == nil || c.kill == nil || c.kill.hook != stepRunning {
		return
	}
	c.kill.hook = stepDone
	if err != nil && c.state == running {
		m.report(corev1.EventTypeWarning, reasons.FailedPreStopHook, "PreStopHook failed: %v", err)
	}
}

// postStartRan handles the result of actionPostStart. A container whose hook failed is killed and restarted.
func (m *machine) postStartRan(id string, err error, now time.Time) {
	c := m.byID(id)
	if c == nil || c.state != running || c.postStart != stepRunning {
		return
	}
	if errors.Is(err, runtime.ErrNotFound) { // the container exited before the hook could run, and its exit has not arrived yet
		c.postStart, c.needsInspect = stepPending, true
		c.inspectRetry.recordFailure(now, podDelays, err)
		return
	}
	c.postStart = stepDone
	if err == nil || m.stop != nil {
		return
	}
	c.hookFailed = fmt.Sprintf("PostStartHook failed: %v", err)
	m.report(corev1.EventTypeWarning, reasons.FailedPostStartHook, "%s", c.hookFailed)
	m.killContainer(c, "", fmt.Sprintf("FailedPostStartHook: container %s will be restarted", c.spec.Name), now.Add(gracePeriod(m.pod)))
}
