package others

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// Observer is notified when the result of PodsOn may have changed. Its methods are called with a lock held: they must not block or call Pods.
type Observer interface {
	// HostChanged concerns all pods of one host.
	HostChanged(host string)
	// NamespaceChanged concerns the pods of one namespace on all hosts.
	NamespaceChanged(namespace string)
}

type noObserver struct{}

func (noObserver) HostChanged(string)      {}
func (noObserver) NamespaceChanged(string) {}

// Observe sets the only Observer; nil removes it.
func (p *Pods) Observe(o Observer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.observer = o
	if o == nil {
		p.observer = noObserver{}
	}
}

// HostNames returns the names of the other hosts, unsorted.
func (p *Pods) HostNames() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Keys(p.hosts))
}

// PodsOn returns the DaemonSets' pods on another host in some namespaces. It adds nothing to the cache. The pods must not be changed.
func (p *Pods) PodsOn(host string, inScope func(namespace string) bool) (list []*corev1.Pod) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h, known := p.hosts[host]
	if !known {
		return nil
	}
	for _, d := range p.daemonSets {
		if !inScope(d.Namespace) {
			continue
		}
		if r := p.recipeFor(h.Host, d); r != nil {
			list = append(list, r.Make().(*corev1.Pod))
		}
	}
	return list
}

// LostAt returns since when a host that may still run its pods has been unreachable; zero for any other host.
func (p *Pods) LostAt(host string) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	if h, known := p.hosts[host]; known && h.MayServe {
		return h.Since
	}
	return time.Time{}
}
