package pod

import (
	"time"

	corev1 "k8s.io/api/core/v1"
)

// probeKind is the type of a probe.
type probeKind string

const (
	// startupProbe: the other probes wait until it has succeeded once; its failure ends the container.
	startupProbe probeKind = "Startup"
	// livenessProbe: its failure ends the container.
	livenessProbe probeKind = "Liveness"
	// readinessProbe: the container is ready while it succeeds.
	readinessProbe probeKind = "Readiness"
)

// probeTask is one probe of one attempt of a container. The machine decides which probes run (machine.desiredProbes); the worker's prober
// runs them and reports changes.
type probeTask struct {
	id        string // of the attempt
	kind      probeKind
	container *corev1.Container
	probe     *corev1.Probe
	startedAt time.Time // of the attempt: initialDelaySeconds counts from it
	ip        string    // of the pod: the address to check unless the probe names a host
	passing   bool      // the result before the first check: the initial one, or the one from before the agent restarted
}

// probeReport is a report of a probe: its result has changed, or one check has something to report.
type probeReport struct {
	id   string
	kind probeKind
	// passing is the result after the thresholds.
	passing bool
	// thresholdReached: the failures have reached the threshold.
	thresholdReached bool
	// failed: this check failed, whatever the thresholds say; output is the reason.
	failed bool
	// warned: the check passed with a warning; output is its text.
	warned bool
	// errored: the check could not be carried out, which counts neither as a pass nor as a failure; output is the reason.
	errored bool
	output  string
}

// toEvent returns the event for a check, with the kubelet's text. ok is false if there is none.
func (p probeReport) toEvent() (n kubeEvent, ok bool) {
	n = kubeEvent{kind: corev1.EventTypeWarning, reason: "Unhealthy"}
	switch {
	case p.failed:
		n.message = string(p.kind) + " probe failed: " + p.output
	case p.errored:
		n.message = string(p.kind) + " probe errored and resulted in unknown state: " + p.output
	case p.warned:
		n.reason, n.message = "ProbeWarning", string(p.kind)+" probe warning: "+p.output
	default:
		return kubeEvent{}, false
	}
	return n, true
}
