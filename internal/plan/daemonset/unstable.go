package daemonset

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// A pod is unstable while one of its containers fails repeatedly; package pod has the rule. An unstable pod that is ready counts as
// ready and available, as in Kubernetes, unless an update watches it (watch.go). These conditions exist only while they are true.
const (
	// PodUnstable is the condition of the pod, on its own host.
	PodUnstable corev1.PodConditionType = "picket.io/Unstable"
	// ConditionUnstable is the condition of a DaemonSet that has unstable pods.
	ConditionUnstable appsv1.DaemonSetConditionType = reasons.PodsUnstable
	// NodePodsUnstable is the condition of a Node with unstable pods that no DaemonSet's status reports.
	NodePodsUnstable corev1.NodeConditionType = reasons.PodsUnstable
)

// Instability returns a pod's condition PodUnstable; nil if the pod is stable.
func Instability(p *corev1.Pod) *corev1.PodCondition {
	for i := range p.Status.Conditions {
		c := &p.Status.Conditions[i]
		if c.Type == PodUnstable && c.Status == corev1.ConditionTrue {
			return c
		}
	}
	return nil
}

// isUnstable reports whether a host has an unstable pod now. The status of an unreachable or rebooting host does not count.
func (s *Status) isUnstable() bool {
	statusCounts := s.Silent == "" && !s.HostRebooting
	return statusCounts && s.Unstable && !s.Terminating
}

// failsRepeatedly is all that other hosts know about the cause.
const failsRepeatedly = "it fails repeatedly"

func unstableText(pod, cause string, restarts int32) string {
	return "pod " + pod + " is unstable: " + cause + restartsText(restarts)
}

// unstableCondition returns ConditionUnstable; none if all pods are stable.
func unstableCondition(ds *appsv1.DaemonSet, statuses []Status) []appsv1.DaemonSetCondition {
	named := describeHosts(statuses, (*Status).isUnstable, func(s *Status) string { return "pod " + PodName(ds.Name, s.PodUID) })
	if named == "" {
		return nil
	}
	c := appsv1.DaemonSetCondition{Type: ConditionUnstable, Status: corev1.ConditionTrue, Reason: reasons.RepeatedFailures, Message: "pods fail repeatedly" + named}
	return []appsv1.DaemonSetCondition{c}
}

// UnstablePodsMessage returns the message of NodePodsUnstable for a sorted list of pods; "" for none. It has no counts or times, because
// every change of it is replicated to all hosts.
func UnstablePodsMessage(pods []types.NamespacedName) string {
	if len(pods) == 0 {
		return ""
	}
	text := unstableText(pods[0].String(), failsRepeatedly, 0)
	if len(pods) > 1 {
		text += fmt.Sprintf(" (%d unstable pods on this host)", len(pods))
	}
	return text
}
