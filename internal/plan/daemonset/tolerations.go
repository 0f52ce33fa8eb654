package daemonset

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// Tolerations returns the tolerations of a daemon pod: those of the template, and the ones that Kubernetes adds so that problems of a
// node do not evict its daemons. spec is not changed: the added ones are not part of a revision.
func Tolerations(spec *corev1.PodSpec) []corev1.Toleration {
	tolerations := slices.Clone(spec.Tolerations)
	add := func(key string, effect corev1.TaintEffect) {
		tolerations = addOrUpdate(tolerations, corev1.Toleration{Key: key, Operator: corev1.TolerationOpExists, Effect: effect})
	}
	add(corev1.TaintNodeNotReady, corev1.TaintEffectNoExecute)
	add(corev1.TaintNodeUnreachable, corev1.TaintEffectNoExecute)
	add(corev1.TaintNodeDiskPressure, corev1.TaintEffectNoSchedule)
	add(corev1.TaintNodeMemoryPressure, corev1.TaintEffectNoSchedule)
	add(corev1.TaintNodePIDPressure, corev1.TaintEffectNoSchedule)
	add(corev1.TaintNodeUnschedulable, corev1.TaintEffectNoSchedule)
	if spec.HostNetwork {
		add(corev1.TaintNodeNetworkUnavailable, corev1.TaintEffectNoSchedule)
	}
	return tolerations
}

// addOrUpdate appends t, or replaces those that differ from it only in tolerationSeconds.
func addOrUpdate(tolerations []corev1.Toleration, t corev1.Toleration) []corev1.Toleration {
	found := false
	for i := range tolerations {
		if t.MatchToleration(&tolerations[i]) {
			tolerations[i] = t
			found = true
		}
	}
	if found {
		return tolerations
	}
	return append(tolerations, t)
}
