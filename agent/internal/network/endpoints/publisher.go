// Package endpoints derives the Endpoints and EndpointSlices of Services from the pods that this host knows. It computes and keeps them
// only while clients read them, and never loads the pods of the fleet into the cache.
package endpoints

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/others"
	"github.com/picketd/picket/agent/internal/model/pods"
)

// idleTimeout is how long the objects stay in the cache after the last request. An open watch counts as a request.
const idleTimeout = 5 * time.Minute

// hostGrace is how long the pods of an unreachable host stay ready, as in Kubernetes. They keep running while their agent restarts.
const hostGrace = 40 * time.Second

// The resources that this package publishes, and their source.
var (
	Resource         = corev1.Resource("endpoints")
	ResourceSlices   = discoveryv1.Resource("endpointslices")
	resourceServices = corev1.Resource("services")
)

// Config has the sources of the endpoints.
type Config struct {
	Cache  *cache.Cache
	Others *others.Pods
	// Node is the name of this host.
	Node string
	// PodAPI is where the pod API listens: the endpoint of the Service default/kubernetes. It is zero if the API is disabled.
	PodAPI netip.AddrPort
	// AwaitFleet returns when the agent knows the other hosts, or has waited long enough. Without it, a proxy would drop the endpoints
	// on other hosts at each restart of the agent.
	AwaitFleet func()
}

// publisher keeps the objects in the cache up to date, outside the agent's loop.
type publisher struct {
	Config
	queue queue

	mu        sync.Mutex                     // acquired before the locks of Others, Cache and queue
	active    map[schema.GroupResource]bool  // the resources that clients read
	idleTimer *time.Timer                    // runs releaseIdle; nil while no resource is active
	services  map[string]map[string]*service // by namespace and name
	fleet     *fleet                         // nil while there are no services
}

// Supply makes a cache serve Endpoints and EndpointSlices.
func Supply(c Config) {
	p := &publisher{Config: c, active: map[schema.GroupResource]bool{}}
	p.queue.process = func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.update(p.queue.take())
	}
	c.Cache.Supply(Resource, supply{p, Resource})
	c.Cache.Supply(ResourceSlices, supply{p, ResourceSlices})
}

// AnySelects reports whether a Service selects the pods with these labels.
func AnySelects(cached *cache.Cache, namespace string, podLabels map[string]string) bool {
	return slices.ContainsFunc(cached.List(resourceServices, namespace, nil, nil), func(o cache.Object) bool {
		return selects(o.(*corev1.Service), podLabels)
	})
}

// supply implements cache.Supply for one of the two resources.
type supply struct {
	*publisher
	resource schema.GroupResource
}

func (s supply) Fill() {
	s.AwaitFleet()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.idleTimer == nil {
		s.idleTimer = time.AfterFunc(idleTimeout, s.releaseIdle)
		s.Cache.Observe(resourceServices, s.queue.serviceChanged)
	}
	s.active[s.resource] = true
	for _, byName := range s.services {
		for _, svc := range byName {
			svc.changed = allShards
		}
	}
	c := s.queue.take()
	c.services = true
	s.update(c)
}

// Find makes the cache call Fill, because even one object may depend on all hosts.
func (s supply) Find(namespace, _ string) {
	s.Cache.List(s.resource, namespace, labels.Nothing(), fields.Everything())
}

// releaseIdle drops the resources that no client has read within idleTimeout, and with the last one all state.
func (p *publisher) releaseIdle() {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.active, func(resource schema.GroupResource, _ bool) bool { return p.Cache.Release(resource, idleTimeout) })
	if len(p.active) > 0 {
		p.idleTimer.Reset(idleTimeout)
		return
	}
	p.Cache.Observe(resourceServices, nil)
	p.idleTimer, p.services = nil, nil
	p.observeFleet(false)
}

// observeFleet starts or stops following the changes of pods and Nodes.
func (p *publisher) observeFleet(on bool) {
	switch {
	case on && p.fleet == nil:
		p.Cache.Observe(pods.Resource, p.queue.podChanged)
		p.Cache.Observe(nodes.Resource, p.queue.nodeChanged)
		p.Others.Observe(&p.queue)
		p.fleet = newFleet(p.Config)
	case !on && p.fleet != nil:
		p.Cache.Observe(pods.Resource, nil)
		p.Cache.Observe(nodes.Resource, nil)
		p.Others.Observe(nil)
		p.fleet = nil
	}
}

// update applies changes and publishes the objects that they affect.
func (p *publisher) update(c changes) {
	if len(p.active) == 0 {
		return
	}
	if c.services {
		p.readServices(&c)
	}
	if p.fleet == nil {
		c.pods = nil // a new fleet reads the current pods
	}
	p.observeFleet(len(p.services) > 0)
	if p.fleet == nil {
		return
	}
	p.fleet.apply(&c)
	maps.DeleteFunc(c.namespaces, func(namespace string, _ bool) bool { return p.services[namespace] == nil })
	if len(c.namespaces) > 0 {
		for _, host := range p.fleet.hostNames() {
			p.updateHost(host, func(namespace string) bool { return c.namespaces[namespace] })
		}
	}
	for host := range c.hosts {
		p.updateHost(host, func(string) bool { return true })
	}
	for _, byName := range p.services {
		for _, svc := range byName {
			svc.publish(p.Cache, p.active)
		}
	}
}

// readServices reads the Services that have endpoints, and adds the namespaces of the new and changed ones to c.
func (p *publisher) readServices(c *changes) {
	before := p.services
	p.services = map[string]map[string]*service{}
	for _, o := range p.Cache.Stored(resourceServices) {
		object := o.(*corev1.Service)
		if !hasSelector(object) && !isAPIService(object) {
			continue
		}
		svc := before[object.Namespace][object.Name]
		delete(before[object.Namespace], object.Name)
		if svc == nil {
			svc = &service{}
		}
		if svc.object != object {
			svc.object, svc.targets, svc.changed = object, [shardCount][]*target{}, allShards
			set(&c.namespaces, object.Namespace, true)
		}
		byName := p.services[object.Namespace]
		set(&byName, object.Name, svc)
		p.services[object.Namespace] = byName
	}
	for _, byName := range before {
		for _, svc := range byName {
			svc.withdraw(p.Cache)
		}
	}
}

// updateHost recomputes the targets on one host, for the Services of some namespaces.
func (p *publisher) updateHost(host string, inScope func(namespace string) bool) {
	candidates := p.fleet.podsOn(host, func(namespace string) bool { return p.services[namespace] != nil && inScope(namespace) })
	grace := time.Until(p.Others.LostAt(host).Add(hostGrace))
	if grace > 0 {
		time.AfterFunc(grace, func() { p.queue.HostChanged(host) })
	}
	for namespace, byName := range p.services {
		if !inScope(namespace) {
			continue
		}
		for _, svc := range byName {
			svc.setTargets(host, p.fleet.targetsOf(svc.object, host, candidates, grace > 0))
		}
	}
}

// isAPIService reports whether a Service stands for the pod API.
func isAPIService(svc *corev1.Service) bool {
	return keyOf(svc) == types.NamespacedName{Namespace: corev1.NamespaceDefault, Name: "kubernetes"} &&
		len(svc.Spec.Selector) == 0 && svc.Spec.Type != corev1.ServiceTypeExternalName
}

func keyOf(o cache.Object) types.NamespacedName {
	return types.NamespacedName{Namespace: o.GetNamespace(), Name: o.GetName()}
}
