package pod

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// The pods of a DaemonSet never finish. A bare pod may, depending on its restartPolicy. Its status and logs stay until it is deleted.

// isDone reports whether a container has exited and will not be restarted.
func (s *containerSet) isDone(c *container) bool {
	if c.state != exited {
		return false
	}
	failed := c.terminated != nil && c.terminated.ExitCode != 0
	never := s.pod.Spec.RestartPolicy == corev1.RestartPolicyNever
	switch c.role {
	case roleEphemeral:
		return true
	case roleSidecar:
		return s.isFinished()
	case roleInit:
		return c.complete || never && failed
	}
	return never || s.pod.Spec.RestartPolicy == corev1.RestartPolicyOnFailure && !failed
}

// isFinished reports whether all main containers are done, or an init container has failed permanently.
func (s *containerSet) isFinished() bool {
	isLeft := func(c *container) bool { return c.role == roleMain && !s.isDone(c) }
	s.finished = s.finished || !slices.ContainsFunc(s.containers, isLeft) || slices.ContainsFunc(s.containers, s.hasFailed)
	return s.finished
}

// hasFailed reports whether an init container has failed permanently.
func (s *containerSet) hasFailed(c *container) bool {
	return c.role == roleInit && !c.complete && s.isDone(c)
}

// finalPhase returns the phase of a finished pod, and the kubelet's reason why it is not ready.
func (s *containerSet) finalPhase() (phase corev1.PodPhase, reason string) {
	failed := func(c *container) bool {
		return (c.role == roleMain || c.role == roleInit) && c.terminated != nil && c.terminated.ExitCode != 0
	}
	if slices.ContainsFunc(s.containers, failed) {
		return corev1.PodFailed, "PodFailed"
	}
	return corev1.PodSucceeded, "PodCompleted"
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
