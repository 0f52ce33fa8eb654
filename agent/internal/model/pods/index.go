package pods

import (
	"cmp"
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/runtime"
)

// Index has the pods of this host by UID. Its methods find pods and notify their workers.
type Index map[types.UID]*Pod

// filter returns the matching pods, sorted by UID.
func (x Index) filter(match func(*Pod) bool) (list []*Pod) {
	for _, h := range x {
		if match(h) {
			list = append(list, h)
		}
	}
	slices.SortFunc(list, func(a, b *Pod) int { return cmp.Compare(a.Pod.UID, b.Pod.UID) })
	return list
}

// Broadcast passes an event to every worker.
func (x Index) Broadcast(e runtime.Event) {
	for _, h := range x {
		if h.Worker != nil {
			h.Worker.Event(e)
		}
	}
}

// Deliver passes a container's event to the worker of its pod.
func (x Index) Deliver(e runtime.Event) {
	if h, ok := x[types.UID(e.PodUID)]; ok && h.Worker != nil {
		h.Worker.Event(e)
	}
}

// ObjectsChanged makes the pods of a namespace read their ConfigMaps and Secrets again.
func (x Index) ObjectsChanged(namespace string) {
	for _, h := range x {
		if h.Worker != nil && h.Pod.Namespace == namespace {
			h.Worker.ObjectsChanged()
		}
	}
}

// RuntimeClassChanged makes the pods that wait for a RuntimeClass retry immediately.
func (x Index) RuntimeClassChanged(name string) {
	for _, h := range x {
		if class := h.Pod.Spec.RuntimeClassName; h.Worker != nil && class != nil && *class == name {
			h.Worker.ObjectsChanged()
		}
	}
}

// ImagesChanged makes the pods of a DaemonSet retry their image pulls immediately.
func (x Index) ImagesChanged(name types.NamespacedName) {
	for _, h := range x {
		if h.Worker != nil && Owner(h.Pod) == name {
			h.Worker.ImagesChanged()
		}
	}
}

// ImagesImported is ImagesChanged for the pods that use imports directly. The pods of a DaemonSet wait for the digests of their revision.
func (x Index) ImagesImported() {
	for _, h := range x {
		if h.Worker != nil && (!IsDaemon(h.Pod) || len(h.Pod.Spec.EphemeralContainers) > 0) {
			h.Worker.ImagesChanged()
		}
	}
}

// OldestFirst returns the matching pods, sorted by creation time.
func (x Index) OldestFirst(match func(*Pod) bool) []*Pod {
	list := x.filter(match)
	slices.SortStableFunc(list, func(a, b *Pod) int { return a.Pod.CreationTimestamp.Compare(b.Pod.CreationTimestamp.Time) })
	return list
}

// CountRunning counts the pods that have not exited. Pods without a worker do not count: containerd has not connected, so their state is
// unknown.
func (x Index) CountRunning(uids []types.UID) (n int) {
	for _, uid := range uids {
		if h, ok := x[uid]; ok && h.Worker != nil && !h.exited {
			n++
		}
	}
	return n
}
