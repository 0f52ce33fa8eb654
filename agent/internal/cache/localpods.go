package api

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
)

// localPods is a second store for this host's pods, which shares their objects and resourceVersions with the store of all pods. It has its
// own history and no Supply. So a daemon that watches its host's pods does not load the pods of the fleet, and its watch does not expire
// when other clients load or release them.
type localPods struct {
	node  string
	store *resourceStore
}

// localPodsKey is the key of localPods.store in the Cache. No path refers to it.
var localPodsKey = corev1.Resource("pods/local")

// indexLocalPods starts to keep the pods of a node in their own store. The pods of this node must be Objects, not Recipes.
func (c *Cache) indexLocalPods(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := c.storeFor(corev1.Resource("pods"))
	if all.local != nil && all.local.node == node {
		return
	}
	local := &localPods{node: node, store: &resourceStore{entries: newEntries(), history: history{floor: c.last}}}
	all.entries.Ascend(func(e entry) bool {
		if local.includes(e) {
			local.store.entries.ReplaceOrInsert(e)
			local.store.bytes += e.size()
		}
		return true
	})
	all.local, c.stores[localPodsKey] = local, local.store
}

// sourceOf returns the key of the smallest store that has all objects of a selection.
func (c *Cache) sourceOf(sel selection) schema.GroupResource {
	gr := sel.resource.GroupResource()
	if sel.fields == nil {
		return gr
	}
	node, exact := sel.fields.RequiresExactMatch("spec.nodeName")
	if !exact {
		return gr
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	if s, ok := c.stores[gr]; ok && s.local != nil && s.local.node == node {
		return localPodsKey
	}
	return gr
}

func (l *localPods) includes(e entry) bool {
	pod, ok := e.named.(*corev1.Pod)
	return ok && pod.Spec.NodeName == l.node
}

// apply repeats a change of the store of all pods, if it concerns this host. The caller holds the cache's lock.
func (l *localPods) apply(ch change) {
	switch {
	case ch.kind != watch.Deleted && l.includes(ch.current):
		l.store.put(ch.current)
	case l.includes(ch.previous):
		final := ch.current
		if ch.kind != watch.Deleted { // a pod of another host has taken the name
			final = ch.previous.withVersion(ch.version)
		}
		l.store.entries.Delete(ch.previous)
		l.store.recordChange(change{version: ch.version, kind: watch.Deleted, current: final, previous: ch.previous})
	}
}
