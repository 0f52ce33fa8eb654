package pods

import (
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
)

// UnstableOnNode returns the sorted names of the unstable pods that the Node has to report, because no DaemonSet's status does.
func (s *Set) UnstableOnNode() (list []types.NamespacedName) {
	for _, h := range s.ByUID {
		if h.isUnstable() && (IsBare(h.Pod) || !s.UnstableInStatus) {
			list = append(list, types.NamespacedName{Namespace: h.Pod.Namespace, Name: h.Pod.Name})
		}
	}
	slices.SortFunc(list, func(a, b types.NamespacedName) int { return strings.Compare(a.String(), b.String()) })
	return list
}

func (h *Pod) isUnstable() bool {
	return h.Stop == nil && !IsFinished(h.Pod) && daemonset.Instability(h.Pod) != nil
}
