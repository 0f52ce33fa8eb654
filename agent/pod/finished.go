package pod

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// A pod finishes when none of its main containers will run again. Its status and logs stay until it is deleted.

// isDone reports whether a container has exited and will not be restarted.
func (s *containerSet) isDone(c *container) bool {
	switch {
	case c.state != exited:
		return false
	case c.role == roleEphemeral, s.finished:
		return true
	case s.isRestartingAll():
		return false
	case c.role == roleSidecar:
		return s.isFinished()
	case c.role == roleInit:
		return c.complete || (c.exitedWithError() && !c.shouldRestart(s.pod.Spec.RestartPolicy))
	}
	return !c.shouldRestart(s.pod.Spec.RestartPolicy)
}

// isFinished reports whether all main containers are done, or an init container has failed permanently.
func (s *containerSet) isFinished() bool {
	isLeft := func(c *container) bool { return c.role == roleMain && !s.isDone(c) }
	s.finished = s.finished || !slices.ContainsFunc(s.containers, isLeft) || slices.ContainsFunc(s.containers, s.hasFailed)
	return s.finished
}

// awaitsMessage reports whether a termination message is being read that has to be in the status before the pod's final phase is.
func (s *containerSet) awaitsMessage() bool {
	return slices.ContainsFunc(s.containers, func(c *container) bool {
		m := s.messages[c.id]
		return m != nil && !m.repeated && (c.role == roleMain || c.role == roleInit)
	})
}

// hasFailed reports whether an init container has failed permanently.
func (s *containerSet) hasFailed(c *container) bool {
	return c.role == roleInit && !c.complete && s.isDone(c)
}

// finalPhase returns the phase of a finished pod, and the kubelet's reason why it is not ready.
func (s *containerSet) finalPhase() (phase corev1.PodPhase, reason string) {
	failed := func(c *container) bool {
		return (c.role == roleMain || c.role == roleInit) && c.exitedWithError()
	}
	if slices.ContainsFunc(s.containers, failed) {
		return corev1.PodFailed, reasons.PodFailed
	}
	return corev1.PodSucceeded, reasons.PodCompleted
}

// syncFinished stops the remaining sidecars and ephemeral containers of a finished pod, and releases its host ports.
func (n *stepper) syncFinished() {
	for _, c := range n.containers {
		if c.state == running {
			n.killContainer(c, "", stoppingMessage(c), n.now.Add(gracePeriod(n.pod)))
		}
	}
	n.syncContainers()
	if hasHostPorts(n.pod) && n.sandbox.state != stepRunning && n.ports.state != stepRunning && n.tryBegin(&n.unpublish) {
		n.addAction(action{kind: actionUnpublishPorts, reason: "the pod has finished"})
	}
}
