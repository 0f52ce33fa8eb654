package pods

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/containertext"
)

// IsBare reports whether a pod belongs to no DaemonSet and no Job.
func IsBare(p *corev1.Pod) bool { return Owner(p).Name == "" }

// IsDaemon reports whether a pod belongs to a DaemonSet. Other pods may finish, and are not replaced.
func IsDaemon(p *corev1.Pod) bool { return !IsBare(p) && !pod.IsOfJob(p) }

// IsFinished reports whether a pod is in a terminal phase.
func IsFinished(p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
}

// ExtraPods returns what other hosts cannot derive from a template: bare pods, and the additions to other pods.
func (s *Set) ExtraPods() []*corev1.Pod {
	var list []*corev1.Pod
	for _, h := range s.ByUID {
		if h.Warm || (!IsBare(h.Pod) && !h.Labelled && len(h.Pod.Spec.EphemeralContainers) == 0) {
			continue
		}
		p := h.APIPod()
		containertext.OmitFromStatus(&p.Status) // all hosts store the result; a request for this pod alone still returns the text
		switch {
		case IsBare(p):
			p.ManagedFields = nil
			if !IsFinished(p) {
				p.Status.Message = "" // it may change with every probe
			}
			list = append(list, p)
		default:
			added := &corev1.Pod{}
			added.UID, added.Generation, added.Spec.EphemeralContainers = p.UID, p.Generation, p.Spec.EphemeralContainers
			added.Status.ObservedGeneration, added.Status.EphemeralContainerStatuses = p.Status.ObservedGeneration, p.Status.EphemeralContainerStatuses
			if h.Labelled {
				added.Labels, added.Annotations = p.Labels, p.Annotations
			}
			list = append(list, added)
		}
	}
	slices.SortFunc(list, func(a, b *corev1.Pod) int { return strings.Compare(string(a.UID), string(b.UID)) })
	return list
}

// UnstableOnNode returns the sorted names of the unstable pods that the Node has to report, because no DaemonSet's status does.
func (s *Set) UnstableOnNode() (list []types.NamespacedName) {
	for _, h := range s.ByUID {
		if h.isUnstable() && IsBare(h.Pod) {
			list = append(list, types.NamespacedName{Namespace: h.Pod.Namespace, Name: h.Pod.Name})
		}
	}
	slices.SortFunc(list, func(a, b types.NamespacedName) int { return strings.Compare(a.String(), b.String()) })
	return list
}

func (h *Pod) isUnstable() bool {
	return h.Stop == nil && !IsFinished(h.Pod) && daemonset.Instability(h.Pod) != nil
}
