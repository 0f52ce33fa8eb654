// Package priority tells critical pods from ordinary pods, and has the time that they get to stop when their host shuts down.
package priority

import (
	"time"

	corev1 "k8s.io/api/core/v1"
)

// Both values are from the kubelet's example (shutdownGracePeriod, shutdownGracePeriodCriticalPods).
const (
	// ShutdownGrace is the longest time that an ordinary pod has to stop before the host shuts down: Kubernetes' default grace period.
	ShutdownGrace = 30 * time.Second
	// ShutdownGraceCritical is that time for critical pods, which stop after the ordinary pods.
	ShutdownGraceCritical = 10 * time.Second
)

// IsCritical reports whether a pod has one of Kubernetes' two highest priorities.
func IsCritical(spec *corev1.PodSpec) bool {
	return spec.PriorityClassName == "system-node-critical" || spec.PriorityClassName == "system-cluster-critical"
}
