package pod

import (
	"cmp"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// desiredProbes returns the probes that have to run now. As in the kubelet, the startup probe runs before the others, and a terminating
// container only has its readiness probe.
func (m *machine) desiredProbes() []probeTask {
	if m.stage != StageRun {
		return nil
	}
	var list []probeTask
	for _, c := range m.containers {
		if c.state != running {
			continue
		}
		ending := c.kill != nil
		add := func(kind probeKind, probe *corev1.Probe, passing bool) {
			if probe != nil {
				p := probeTask{id: c.id, kind: kind, container: c.spec, probe: probe, startedAt: c.startedAt, ip: first(m.ips), passing: passing}
				if kind == readinessProbe && c.health != nil {
					p.health, p.isStarting = c.health, !c.passing && c.unhealthyAt.IsZero()
				}
				list = append(list, p)
			}
		}
		switch {
		case !c.started && !ending:
			add(startupProbe, c.spec.StartupProbe, false)
		case c.started:
			if !ending {
				add(livenessProbe, c.spec.LivenessProbe, true)
			}
			add(readinessProbe, c.readinessProbe(), c.passing)
		}
	}
	return list
}

// probeReported handles a probe's report about an attempt.
func (m *machine) probeReported(p probeReport, now time.Time) {
	c := m.byID(p.id)
	if c == nil || c.state != running {
		return
	}
	if n, ok := p.toEvent(); ok {
		m.events = append(m.events, n)
	}
	switch p.kind {
	case startupProbe:
		c.started = c.started || p.passing
		if p.thresholdReached {
			m.killUnhealthy(c, c.spec.StartupProbe, "startup", now)
		}
	case livenessProbe:
		if p.thresholdReached {
			m.livenessKill = c.id
			m.killUnhealthy(c, c.spec.LivenessProbe, "liveness", now)
		}
	case readinessProbe:
		if c.isReady() && !p.passing && c.kill == nil {
			c.stability.probeFailed(failedByReadiness, now)
		}
		c.passing, c.readinessFailure = p.passing, ""
		c.recordHealth(p, now)
		if p.failed || p.errored {
			c.readinessFailure = cmp.Or(strings.TrimSpace(p.output), "no output")
		}
	}
}

// killUnhealthy kills a container whose probe has failed. The probe's own grace period applies if it has one.
func (m *machine) killUnhealthy(c *container, probe *corev1.Probe, kind string, now time.Time) {
	grace := gracePeriod(m.pod)
	if s := probe.TerminationGracePeriodSeconds; s != nil {
		grace = Grace(*s)
	}
	if m.stop == nil && c.kill == nil {
		c.readyAt = time.Time{} // the attempt must not reset the back-off, even if it was ready
		c.stability.probeFailed(failedByProbe(kind), now)
		m.killContainer(c, "", "Container "+c.spec.Name+" failed "+kind+" probe, will be restarted", now.Add(grace))
	}
}
