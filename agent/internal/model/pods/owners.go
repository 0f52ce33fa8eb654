package pods

import (
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/pod"
)

// OwnerIndex has the pods of this host by their Owner, which never changes. With it, the cost of a plan does not depend on the number of
// other DaemonSets.
type OwnerIndex map[types.NamespacedName]Index

// Add adds a pod to the set's indexes. It does not save, publish or start the pod.
func (s *Set) Add(h *Pod) {
	owner := Owner(h.Pod)
	if s.ByOwner[owner] == nil {
		s.ByOwner[owner] = Index{}
	}
	s.ByUID[h.Pod.UID], s.ByOwner[owner][h.Pod.UID] = h, h
}

func (s *Set) removeFromIndexes(h *Pod) {
	owner := Owner(h.Pod)
	delete(s.ByUID, h.Pod.UID)
	delete(s.ByOwner[owner], h.Pod.UID)
	if len(s.ByOwner[owner]) == 0 {
		delete(s.ByOwner, owner)
	}
}

// Of returns the pods of one DaemonSet on this host, without warm pods.
func (x OwnerIndex) Of(name types.NamespacedName) []*Pod {
	return x[name].filter(func(h *Pod) bool { return !h.Warm })
}

// RevisionsOf returns the revisions of a DaemonSet's pods on this host. The history must keep them.
func (x OwnerIndex) RevisionsOf(name types.NamespacedName) []string {
	var list []string
	for _, h := range x.Of(name) {
		list = append(list, revisionOf(h.Pod))
	}
	return list
}

// IsBetweenPods reports whether all pods of a DaemonSet have exited, or it has none.
func (x OwnerIndex) IsBetweenPods(name types.NamespacedName) bool {
	return !slices.ContainsFunc(x.Of(name), func(h *Pod) bool { return !h.isReplaceable() })
}

// HasActive reports whether a DaemonSet has a pod here that is not stopping.
func (x OwnerIndex) HasActive(name types.NamespacedName) bool {
	return slices.ContainsFunc(x.Of(name), func(h *Pod) bool { return h.Stop == nil })
}

// oldPodWrites returns the host paths that the predecessors of a warm pod can write to.
func (x OwnerIndex) oldPodWrites(h *Pod) (paths []string) {
	if !h.Warm {
		return nil
	}
	for _, old := range x[Owner(h.Pod)] {
		if !old.Warm {
			paths = append(paths, pod.WritableHostPaths(old.Pod)...)
		}
	}
	return paths
}

// AllWarm returns the warm pods of a DaemonSet that are not being dropped.
func (x OwnerIndex) AllWarm(name types.NamespacedName) []*Pod {
	return x[name].filter(func(h *Pod) bool { return h.Warm && !h.Dropped })
}

// WarmOf returns the warm pod of a revision that isUsable accepts; nil when there is none.
func (x OwnerIndex) WarmOf(name types.NamespacedName, revision string, isUsable func(*Pod) bool) *Pod {
	for _, h := range x.AllWarm(name) {
		if revisionOf(h.Pod) == revision && isUsable(h) {
			return h
		}
	}
	return nil
}

func (x OwnerIndex) hasPreparedWarm(name types.NamespacedName) bool {
	return slices.ContainsFunc(x.AllWarm(name), func(h *Pod) bool { return h.prepared && !h.ImagesOnly })
}

// HasAny reports whether a DaemonSet has any pod here, including warm pods that are being dropped.
func (x OwnerIndex) HasAny(name types.NamespacedName) bool {
	return len(x[name]) > 0
}
