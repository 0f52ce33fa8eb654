package endpoints

import (
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/cache"
)

// changes lists the inputs that have changed since the last update.
type changes struct {
	services   bool
	namespaces map[string]bool // their pods may have changed on any host
	hosts      map[string]bool // their pods may have changed
	nodes      map[string]bool
	pods       map[types.NamespacedName]*corev1.Pod // the cached pods; nil if a pod is gone
}

// queue merges changes until they are taken. Its methods never block, because the agent's loop calls them with locks held.
type queue struct {
	// process runs in a new goroutine after the first change, and must call take.
	process func()

	mu        sync.Mutex
	pending   changes
	scheduled bool
}

func (q *queue) add(record func(*changes)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	record(&q.pending)
	if !q.scheduled {
		q.scheduled = true
		go q.process()
	}
}

func (q *queue) take() changes {
	q.mu.Lock()
	defer q.mu.Unlock()
	taken := q.pending
	q.pending, q.scheduled = changes{}, false
	return taken
}

// HostChanged implements others.Observer.
func (q *queue) HostChanged(host string) {
	q.add(func(c *changes) { set(&c.hosts, host, true) })
}

// NamespaceChanged implements others.Observer.
func (q *queue) NamespaceChanged(namespace string) {
	q.add(func(c *changes) { set(&c.namespaces, namespace, true) })
}

func (q *queue) serviceChanged(types.NamespacedName, cache.Object) {
	q.add(func(c *changes) { c.services = true })
}

func (q *queue) nodeChanged(key types.NamespacedName, _ cache.Object) {
	q.add(func(c *changes) { set(&c.nodes, key.Name, true) })
}

func (q *queue) podChanged(key types.NamespacedName, current cache.Object) {
	pod, _ := current.(*corev1.Pod)
	q.add(func(c *changes) { set(&c.pods, key, pod) })
}

// set sets an element of a map that may be nil.
func set[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}
