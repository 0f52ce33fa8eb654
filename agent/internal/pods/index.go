package pods

import (
	"cmp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/runtime"
)

// Of returns the pods of one DaemonSet on this host, without warm pods.
func (s *Set) Of(name types.NamespacedName) []*Pod {
	var list []*Pod
	for _, h := range s.ByUID {
		if Owner(h.Pod) == name && !h.Warm {
			list = append(list, h)
		}
	}
	slices.SortFunc(list, func(a, b *Pod) int { return strings.Compare(string(a.Pod.UID), string(b.Pod.UID)) })
	return list
}

// RevisionsOf returns the revisions of a DaemonSet's pods on this host. The history must keep them.
func (s *Set) RevisionsOf(name types.NamespacedName) []string {
	var list []string
	for _, h := range s.Of(name) {
		list = append(list, h.Pod.Labels[appsv1.ControllerRevisionHashLabelKey])
	}
	return list
}

// Broadcast passes an event to every worker.
func (s *Set) Broadcast(e runtime.Event) {
	for _, h := range s.ByUID {
		if h.Worker != nil {
			h.Worker.Event(e)
		}
	}
}

func (s *Set) Deliver(e runtime.Event) {
	if h, ok := s.ByUID[types.UID(e.PodUID)]; ok && h.Worker != nil {
		h.Worker.Event(e)
	}
}

// ObjectsChanged makes the pods of a namespace read their ConfigMaps and Secrets again.
func (s *Set) ObjectsChanged(namespace string) {
	for _, h := range s.ByUID {
		if h.Worker != nil && h.Pod.Namespace == namespace {
			h.Worker.ObjectsChanged()
		}
	}
}

// ImagesChanged makes the pods of a DaemonSet retry their image pulls immediately.
func (s *Set) ImagesChanged(name types.NamespacedName) {
	for _, h := range s.ByUID {
		if h.Worker != nil && Owner(h.Pod) == name {
			h.Worker.ImagesChanged()
		}
	}
}

// IsBetweenPods reports whether all pods of a DaemonSet have exited, or it has none.
func (s *Set) IsBetweenPods(name types.NamespacedName) bool {
	return !slices.ContainsFunc(s.Of(name), func(h *Pod) bool { return !h.isReplaceable() })
}

// OldestFirst returns the matching pods, sorted by creation time.
func (s *Set) OldestFirst(match func(*Pod) bool) []*Pod {
	var list []*Pod
	for _, h := range s.ByUID {
		if match(h) {
			list = append(list, h)
		}
	}
	slices.SortFunc(list, func(a, b *Pod) int {
		return cmp.Or(a.Pod.CreationTimestamp.Compare(b.Pod.CreationTimestamp.Time), strings.Compare(string(a.Pod.UID), string(b.Pod.UID)))
	})
	return list
}

// CountRunning counts the pods that have not exited. Pods without a worker do not count: containerd has not connected, so their state is
// unknown.
func (s *Set) CountRunning(uids []types.UID) (n int) {
	for _, uid := range uids {
		if h, ok := s.ByUID[uid]; ok && h.Worker != nil && !h.exited {
			n++
		}
	}
	return n
}

// HasActive reports whether a DaemonSet has a pod here that is not stopping.
func (s *Set) HasActive(name types.NamespacedName) bool {
	for _, h := range s.Of(name) {
		if h.Stop == nil {
			return true
		}
	}
	return false
}

// oldPodWrites returns the host paths that the predecessors of a warm pod can write to.
func (s *Set) oldPodWrites(h *Pod) (paths []string) {
	if !h.Warm {
		return nil
	}
	for _, old := range s.ByUID {
		if !old.Warm && Owner(old.Pod) == Owner(h.Pod) {
			paths = append(paths, pod.WritableHostPaths(old.Pod)...)
		}
	}
	return paths
}

// allWarm returns the warm pods of a DaemonSet that are not being dropped.
func (s *Set) allWarm(name types.NamespacedName) []*Pod {
	var list []*Pod
	for _, h := range s.ByUID {
		if h.Warm && !h.Dropped && Owner(h.Pod) == name {
			list = append(list, h)
		}
	}
	slices.SortFunc(list, func(a, b *Pod) int { return strings.Compare(string(a.Pod.UID), string(b.Pod.UID)) })
	return list
}

// WarmOf returns the warm pod of a revision and a config (see daemonset.View); nil when there is none. A config of "" matches all.
func (s *Set) WarmOf(name types.NamespacedName, revision, config string) *Pod {
	for _, h := range s.allWarm(name) {
		if revisionOf(h.Pod) == revision && (config == "" || h.Pod.Annotations[daemonset.AnnotationConfig] == config) {
			return h
		}
	}
	return nil
}

// hasPreparedWarm reports whether a warm pod of a DaemonSet is ready to replace another pod.
func (s *Set) hasPreparedWarm(name types.NamespacedName) bool {
	return slices.ContainsFunc(s.allWarm(name), func(h *Pod) bool { return h.prepared && !h.ImagesOnly })
}

// HasAny reports whether a DaemonSet has any pod here, including warm pods that are being dropped.
func (s *Set) HasAny(name types.NamespacedName) bool {
	for _, h := range s.ByUID {
		if Owner(h.Pod) == name {
			return true
		}
	}
	return false
}
