package pod

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// An ephemeral container is added to a running pod for debugging (kubectl debug). It is started once, independently of the other
// containers. It does not count for the pod's readiness, and it stops with the pod.

// Join adds an ephemeral container to the pod. It does nothing if the pod has a container of that name.
func (w *Worker) Join(c corev1.EphemeralContainer) {
	w.post(func(m *machine, _ time.Time) {
		if m.byName(c.Name) == nil {
			m.addEphemeral(&c)
		}
	})
}

func (m *machine) addEphemeral(e *corev1.EphemeralContainer) {
	spec := corev1.Container(e.EphemeralContainerCommon)
	m.addContainer(&spec, roleEphemeral).target = e.TargetContainerName
}

// targetOf returns the id of an ephemeral container's target, or "" if it has none. ok is false while the target is not running.
func (s *containerSet) targetOf(c *container) (id string, ok bool) {
	if t := s.byName(c.target); t != nil && t.state == running {
		return t.id, true
	}
	return "", c.target == ""
}

// isLeftoverEphemeral reports whether c is ephemeral and all other kinds of containers have stopped. It is then killed at once.
func (s *containerSet) isLeftoverEphemeral(c *container) bool {
	isActive := func(o *container) bool { return o.role != roleEphemeral && o.state != waiting && o.state != exited }
	return c.role == roleEphemeral && !slices.ContainsFunc(s.containers, isActive)
}
