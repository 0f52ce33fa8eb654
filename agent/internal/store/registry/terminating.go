package registry

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/manifest"
)

// As in Kubernetes, a deleted object stays visible while its pods terminate: a namespace on every host, and a DaemonSet that was deleted in
// the foreground on the host that received the request. This only affects what clients see.

// PublishTerminating removes a deleted object from the cache, or shows it as terminating.
func (m *Manager) PublishTerminating(ref manifest.Ref) {
	resource := objects.Resources[ref.Kind]
	shown, ok := m.Cache.Get(resource, ref.Namespace, ref.Name)
	if !ok || (ref.Kind != manifest.KindNamespace && !m.terminating[ref]) || !m.hasPods(ref) {
		m.Cache.Delete(resource, ref.Namespace, ref.Name)
		m.Defaults.Publish(cmp.Or(ref.Namespace, ref.Name)) // for a Namespace, its own name
		delete(m.terminating, ref)
		return
	}
	m.terminating[ref] = true
	if shown.GetDeletionTimestamp() != nil {
		return
	}
	object, now := shown.DeepCopyObject().(cache.Object), metav1.NewTime(m.Now())
	object.SetDeletionTimestamp(&now)
	if ns, ok := object.(*corev1.Namespace); ok {
		ns.Status.Phase = corev1.NamespaceTerminating
	} else {
		object.SetFinalizers(append(object.GetFinalizers(), metav1.FinalizerDeleteDependents))
	}
	m.Cache.Set(resource, object)
}

// RefreshTerminating rechecks all terminating objects. A recreated object is no longer terminating.
func (m *Manager) RefreshTerminating() {
	for ref := range m.terminating {
		if shown, ok := m.Cache.Get(objects.Resources[ref.Kind], ref.Namespace, ref.Name); ok && shown.GetDeletionTimestamp() == nil {
			delete(m.terminating, ref)
			continue
		}
		m.PublishTerminating(ref)
	}
}

// KeepUsedNamespace keeps a deleted namespace that still has objects, and reports whether it does. Usually they were written after the
// deletion. The namespace then exists again, but its tombstone stays in the store, and is applied at every start and whenever a door
// re-signs it.
func (m *Manager) KeepUsedNamespace(namespace string) bool {
	if len(m.ContentsOf(namespace)) == 0 {
		delete(m.DeletedNamespaces, namespace)
		return false
	}
	m.DeletedNamespaces[namespace] = m.Now()
	m.specs.PublishImplicitNamespace(namespace)
	return true
}

// hasPods reports whether a DaemonSet, a Job or a namespace still has pods. Pods of unreachable hosts do not count: such a host may never return.
func (m *Manager) hasPods(ref manifest.Ref) bool {
	in := func(name types.NamespacedName) bool {
		return (ref.Kind == manifest.KindNamespace && name.Namespace == ref.Name) || objects.WorkloadRef(name) == ref
	}
	for _, h := range m.localPods.Pods.ByUID {
		if !h.Warm && in(pods.Owner(h.Pod)) {
			return true
		}
	}
	for name, d := range m.specs.Entries {
		if in(name) && m.progress.RunsElsewhere(d) {
			return true
		}
	}
	for node, n := range m.hosts.Nodes {
		for name := range n.Bare {
			if m.hosts.Members[node].Alive && in(types.NamespacedName{Namespace: name.Namespace}) {
				return true
			}
		}
	}
	return false
}
