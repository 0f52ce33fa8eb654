package pod

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// probeKind is the type of a probe.
type probeKind string

const (
	// startupProbe delays the other probes until it succeeds. Its failure kills the container.
	startupProbe probeKind = "Startup"
	// livenessProbe kills the container when it fails.
	livenessProbe probeKind = "Liveness"
	// readinessProbe keeps the container ready while it succeeds.
	readinessProbe probeKind = "Readiness"
)

// probeTask is one probe of one attempt. machine.desiredProbes decides which probes run; the prober runs them and reports changes.
type probeTask struct {
	id        string // of the attempt
	kind      probeKind
	container *corev1.Container
	probe     *corev1.Probe
	startedAt time.Time // of the attempt: initialDelaySeconds counts from it
	ip        string    // of the pod: the address to check unless the probe names a host
	passing   bool      // the result before the first check: the initial value, or the value before the agent restarted

	// health is set if the probe is a health check. isStarting: it has neither passed nor failed for good.
	health     *healthCheck
	isStarting bool
}

// probeReport reports a change of a probe's result, or a check with a failure, a warning or an error.
type probeReport struct {
	id   string
	kind probeKind
	// passing is the result after the thresholds.
	passing bool
	// thresholdReached is set if the failures have reached failureThreshold.
	thresholdReached bool
	// failed is set if this check failed, regardless of the thresholds; output is the reason.
	failed bool
	// warned is set if the check passed with a warning; output is its text.
	warned bool
	// errored is set if the check could not be run, which is neither a pass nor a failure; output is the reason.
	errored bool
	output  string
}

// toEvent returns the event for a check, with the kubelet's text. ok is false if there is none.
func (p probeReport) toEvent() (n kubeEvent, ok bool) {
	n = kubeEvent{kind: corev1.EventTypeWarning, reason: reasons.Unhealthy}
	switch {
	case p.failed:
		n.message = string(p.kind) + " probe failed: " + p.output
	case p.errored:
		n.message = string(p.kind) + " probe errored and resulted in unknown state: " + p.output
	case p.warned:
		n.reason, n.message = reasons.ProbeWarning, string(p.kind)+" probe warning: "+p.output
	default:
		return kubeEvent{}, false
	}
	return n, true
}
