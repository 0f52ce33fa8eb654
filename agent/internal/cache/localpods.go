package cache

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

// LocalPods is the key of localPods.store in the Cache. No path refers to it.
var LocalPods = corev1.Resource("pods/local")

// IndexLocalPods starts to keep the pods of a node in their own store. The pods of this node must be Objects, not Recipes.
func (c *Cache) IndexLocalPods(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := c.storeFor(corev1.Resource("pods"))
	if all.local != nil && all.local.node == node {
		return
	}
	local := &localPods{node: node, store: &resourceStore{entries: newEntries(), history: history{floor: c.last}}}
	all.entries.Ascend(func(e Entry) bool {
		if local.includes(e) {
			local.store.entries.ReplaceOrInsert(e)
			local.store.bytes += e.Size()
		}
		return true
	})
	all.local, c.stores[LocalPods] = local, local.store
}

// SourceOf returns the key of the smallest store that has all objects of a selection.
func (c *Cache) SourceOf(sel Selection) schema.GroupResource {
	gr := sel.Resource
	if sel.Fields == nil {
		return gr
	}
	node, exact := sel.Fields.RequiresExactMatch("spec.nodeName")
	if !exact {
		return gr
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	if s, ok := c.stores[gr]; ok && s.local != nil && s.local.node == node {
		return LocalPods
	}
	return gr
}

func (l *localPods) includes(e Entry) bool {
	pod, ok := e.named.(*corev1.Pod)
	return ok && pod.Spec.NodeName == l.node
}

// apply repeats a change of the store of all pods, if it concerns this host. The caller holds the cache's lock.
func (l *localPods) apply(ch Change) {
	switch {
	case ch.Kind != watch.Deleted && l.includes(ch.Current):
		l.store.put(ch.Current)
	case l.includes(ch.Previous):
		final := ch.Current
		if ch.Kind != watch.Deleted { // a pod of another host has taken the name
			final = ch.Previous.WithVersion(ch.Version)
		}
		l.store.entries.Delete(ch.Previous)
		l.store.recordChange(Change{Version: ch.Version, Kind: watch.Deleted, Current: final, Previous: ch.Previous})
	}
}
