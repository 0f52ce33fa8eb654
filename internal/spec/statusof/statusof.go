// Package statusof finds conditions and containers in the status of an object. A missing condition is returned as an empty condition.
package statusof

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// Node returns a condition of a Node.
func Node(n *corev1.Node, kind corev1.NodeConditionType) corev1.NodeCondition {
	return first(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == kind })
}

// Pod returns a condition of a pod.
func Pod(p *corev1.Pod, kind corev1.PodConditionType) corev1.PodCondition {
	return first(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == kind })
}

// DaemonSet returns a condition of a DaemonSet.
func DaemonSet(s appsv1.DaemonSetStatus, kind appsv1.DaemonSetConditionType) appsv1.DaemonSetCondition {
	return first(s.Conditions, func(c appsv1.DaemonSetCondition) bool { return c.Type == kind })
}

// Job returns a condition of a Job.
func Job(j *batchv1.Job, kind batchv1.JobConditionType) batchv1.JobCondition {
	return first(j.Status.Conditions, func(c batchv1.JobCondition) bool { return c.Type == kind })
}

// Container returns the status of a container of any kind; nil if there is none yet.
func Container(p *corev1.Pod, name string) *corev1.ContainerStatus {
	for _, s := range slices.Concat(p.Status.ContainerStatuses, p.Status.InitContainerStatuses, p.Status.EphemeralContainerStatuses) {
		if s.Name == name {
			return &s
		}
	}
	return nil
}

func first[T any](list []T, matches func(T) bool) (found T) {
	if i := slices.IndexFunc(list, matches); i >= 0 {
		return list[i]
	}
	return found
}

// IsHalted reports whether a DaemonSet's update has halted because a new pod or the check of a wave has failed.
func IsHalted(status appsv1.DaemonSetStatus) bool {
	reason := DaemonSet(status, reasons.RolloutBlocked).Reason
	return reason == reasons.HostStuck || reason == reasons.CheckFailed
}
