package agent

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/agent/manifest"
)

// As in Kubernetes, a deleted object is still shown while its pods are ending: a namespace on every host, and a DaemonSet that was
// deleted in the foreground on the host that received the request. This only affects what clients see.

// publishTerminating removes a deleted object from the cache, or shows it as terminating.
func (l *loop) publishTerminating(ref manifest.Ref) {
	resource := resources[ref.Kind]
	shown, ok := l.cache.Get(resource, ref.Namespace, ref.Name)
	if !ok || ref.Kind != manifest.KindNamespace && !l.terminating[ref] || !l.hasPods(ref) {
		l.cache.Delete(resource, ref.Namespace, ref.Name)
		delete(l.terminating, ref)
		return
	}
	l.terminating[ref] = true
	if shown.GetDeletionTimestamp() != nil {
		return
	}
	object, now := shown.DeepCopyObject().(api.Object), metav1.NewTime(l.now())
	object.SetDeletionTimestamp(&now)
	if ns, ok := object.(*corev1.Namespace); ok {
		ns.Status.Phase = corev1.NamespaceTerminating
	} else {
		object.SetFinalizers(append(object.GetFinalizers(), metav1.FinalizerDeleteDependents))
	}
	l.cache.Set(resource, object)
}

// refreshTerminating checks all terminating objects again. One that was created again in the meantime is not terminating any more.
func (l *loop) refreshTerminating() {
	for ref := range l.terminating {
		if shown, ok := l.cache.Get(resources[ref.Kind], ref.Namespace, ref.Name); ok && shown.GetDeletionTimestamp() == nil {
			delete(l.terminating, ref)
			continue
		}
		l.publishTerminating(ref)
	}
}

// emptiesWithin is how much later than a namespace's deletion those of its contents may arrive.
const emptiesWithin = time.Minute

// keepUsedNamespace keeps a deleted namespace that has objects, and reports whether it has. Usually they were written after its deletion. Then the
// namespace exists again, but its tombstone stays in the store: it is read at every start, and arrives again when a door signs it anew.
func (l *loop) keepUsedNamespace(namespace string) bool {
	if len(l.contentsOf(namespace)) == 0 {
		delete(l.deletedNamespaces, namespace)
		return false
	}
	l.deletedNamespaces[namespace] = l.now()
	l.publishImplicitNamespace(namespace)
	return true
}

// deleteEmptiedNamespaces ends deleted namespaces if the deletions of their contents have arrived later than their own.
func (l *loop) deleteEmptiedNamespaces() {
	for name, since := range l.deletedNamespaces {
		if l.now().Sub(since) > emptiesWithin {
			delete(l.deletedNamespaces, name)
		} else if len(l.contentsOf(name)) == 0 {
			l.applyDeletion(manifest.Ref{Kind: manifest.KindNamespace, Name: name})
		}
	}
}

// hasPods reports whether a DaemonSet or a namespace still has pods. Pods of hosts that are not alive do not count: such a host may
// never return.
func (l *loop) hasPods(ref manifest.Ref) bool {
	in := func(name types.NamespacedName) bool {
		return ref.Kind == manifest.KindNamespace && name.Namespace == ref.Name || name == types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}
	}
	for _, h := range l.pods.ByUID {
		if !h.Warm && in(pods.Owner(h.Pod)) {
			return true
		}
	}
	for name, d := range l.entries {
		if in(name) && l.runsElsewhere(d) {
			return true
		}
	}
	for node, n := range l.nodes {
		for name := range n.Bare {
			if l.members[node].Alive && in(types.NamespacedName{Namespace: name.Namespace}) {
				return true
			}
		}
	}
	return false
}
