// Package others publishes the pods of other hosts in the API. It builds them from the statuses that the hosts report, and only on demand.
package others

import (
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/kubectl/pkg/util/qos"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// idleTimeout is how long the pods stay in the cache after the last request. An open watch counts as a request.
const idleTimeout = 5 * time.Minute

// Pods are the pods of other hosts. Reporting changes is cheap for the loop, because the pods of a host are only in the cache after a
// request for one of them, or for a list. It is safe for concurrent use.
type Pods struct {
	// Tags has the digests of the pods' images. Set it before the first use.
	Tags pod.Tags

	cache    *cache.Cache
	statuses Statuses
	log      *slog.Logger

	mu         sync.Mutex // acquired before the cache's lock
	daemonSets map[types.NamespacedName]*daemonSet
	hosts      map[string]*host
	observer   Observer
	allCached  bool        // the pods of all hosts are in the cache, or are being added to it
	idleTimer  *time.Timer // runs evictIdle; nil while no pods are in the cache
}

// Statuses has the last status of each host for each unit, see cluster.Statuses.
type Statuses interface {
	Get(node, unit string) (cluster.Status, bool)
}

// Host is the state of another host that appears in its pods. It is immutable.
type Host struct {
	Name    string
	Address string
	// Unreachable is why the host's statuses are stale, and Since is when that began; "" if the host is reachable.
	Unreachable string
	Since       time.Time
	// MayServe means that this agent has lost contact with the host, which is not rebooting. Only its agent may have stopped.
	MayServe bool
	// Reported are the pods in the host's nodes.Report.
	Reported []*corev1.Pod
	Copied   []byte // see nodes.Report
}

type host struct {
	*Host
	cached bool      // its pods are in the cache
	pods   []*recipe // its cached pods
}

type daemonSet struct {
	types.NamespacedName
	unit       string // its name in statuses
	object     *appsv1.DaemonSet
	revisions  []*appsv1.ControllerRevision
	blueprints map[variant]*blueprint // for the cached pods; nil for an unreadable revision
	former     map[variant]*blueprint // the blueprints before the last change of object
}

// blueprint is what the pods of a variant share.
type blueprint struct {
	*daemonset.Blueprint
	imageIDs map[string]string
}

// variant identifies the pods that share a Blueprint.
type variant struct {
	revision string
	override uint8
}

// New returns the Supply of pods for a cache.
func New(cache *cache.Cache, statuses Statuses, log *slog.Logger) *Pods {
	p := &Pods{cache: cache, statuses: statuses, log: log, daemonSets: map[types.NamespacedName]*daemonSet{}, hosts: map[string]*host{}}
	p.observer = noObserver{}
	cache.Supply(pods.Resource, p)
	return p
}

// SetHost adds or updates a host.
func (p *Pods) SetHost(now *Host) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h, known := p.hosts[now.Name]
	if !known {
		h = &host{cached: p.allCached}
		p.hosts[now.Name] = h
	}
	h.Host = now
	p.observer.HostChanged(now.Name)
	if h.cached {
		for _, d := range p.daemonSets {
			p.updatePod(h, d)
		}
	}
}

// RemoveHost removes the pods of a host that is not in the fleet.
func (p *Pods) RemoveHost(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if h, known := p.hosts[name]; known {
		for _, r := range h.pods {
			p.cache.DeleteRecipe(pods.Resource, r)
		}
		delete(p.hosts, name)
		p.observer.HostChanged(name)
	}
}

// SetDaemonSet adds or updates a DaemonSet. The pods of a deleted DaemonSet are shown until their hosts withdraw them.
func (p *Pods) SetDaemonSet(object *appsv1.DaemonSet, revisions []*appsv1.ControllerRevision) {
	p.mu.Lock()
	defer p.mu.Unlock()
	name := types.NamespacedName{Namespace: object.Namespace, Name: object.Name}
	d, known := p.daemonSets[name]
	if !known {
		d = &daemonSet{NamespacedName: name, unit: name.String()}
		p.daemonSets[name] = d
	}
	d.object = &appsv1.DaemonSet{ObjectMeta: object.ObjectMeta, Spec: object.Spec} // the loop changes the status
	d.revisions = revisions
	p.rebuild(d)
	p.observer.NamespaceChanged(name.Namespace)
}

// DigestsChanged records that Tags has other digests for a DaemonSet.
func (p *Pods) DigestsChanged(name types.NamespacedName) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d, known := p.daemonSets[name]; known {
		p.rebuild(d)
	}
}

// rebuild updates the blueprints and the cached pods of a DaemonSet.
func (p *Pods) rebuild(d *daemonSet) {
	d.former, d.blueprints = d.blueprints, nil
	for _, h := range p.hosts {
		if h.cached {
			p.updatePod(h, d)
		}
	}
	d.former = nil
}

// Forget forgets a deleted DaemonSet that has no pods any more.
func (p *Pods) Forget(name types.NamespacedName) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.daemonSets, name)
	p.observer.NamespaceChanged(name.Namespace)
}

// StatusChanged records that a host's status of a DaemonSet has changed or was withdrawn.
func (p *Pods) StatusChanged(name types.NamespacedName, on string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.observer.HostChanged(on)
	if h, known := p.hosts[on]; known && h.cached {
		if d, known := p.daemonSets[name]; known {
			p.updatePod(h, d)
		}
	}
}

// updatePod updates the pod of a DaemonSet on a host whose pods are in the cache.
func (p *Pods) updatePod(h *host, d *daemonSet) {
	before := slices.IndexFunc(h.pods, func(r *recipe) bool { return r.daemonSet == d })
	now := p.recipeFor(h.Host, d)
	if before >= 0 && (now == nil || now.name != h.pods[before].name) {
		p.cache.DeleteRecipe(pods.Resource, h.pods[before])
		h.pods = slices.Delete(h.pods, before, before+1)
		before = -1
	}
	switch {
	case now == nil:
	case before < 0:
		h.pods = append(h.pods, p.cache.SetRecipe(pods.Resource, now).(*recipe))
	default:
		h.pods[before] = p.cache.SetRecipe(pods.Resource, now).(*recipe)
	}
}

// recipeFor returns the recipe of the pod that a host reports for a DaemonSet; nil if there is no pod, or its revision is unknown.
func (p *Pods) recipeFor(h *Host, d *daemonSet) *recipe {
	status, sent, ok := p.podStatus(h.Name, d)
	if !ok {
		return nil
	}
	blueprint := p.blueprintFor(d, variant{status.Revision, status.Override})
	if blueprint == nil {
		return nil
	}
	r := &recipe{
		host: h, daemonSet: d, blueprint: blueprint, name: daemonset.PodName(d.Name, status.PodUID), status: sent,
	}
	if i := slices.IndexFunc(h.Reported, func(p *corev1.Pod) bool { return p.UID == status.PodUID }); i >= 0 {
		r.reported = h.Reported[i]
	}
	return r
}

// podStatus returns a host's status of a DaemonSet, decoded and encoded. ok is false if the host has no pod.
func (p *Pods) podStatus(host string, d *daemonSet) (status daemonset.Status, sent []byte, ok bool) {
	st, ok := p.statuses.Get(host, d.unit)
	if !ok {
		return status, nil, false
	}
	status, err := daemonset.DecodeStatus(st.Body) // the loop has reported the error
	return status, st.Body, err == nil && status.HasPod
}

// blueprintFor returns the fields that all pods of a variant share; nil if the revision is unknown.
func (p *Pods) blueprintFor(d *daemonSet, v variant) *blueprint {
	if b, known := d.blueprints[v]; known {
		return b
	}
	i := slices.IndexFunc(d.revisions, func(r *appsv1.ControllerRevision) bool { return daemonset.RevisionHash(r) == v.revision })
	if i < 0 {
		return nil
	}
	var err error
	b := &blueprint{}
	b.Blueprint, err = daemonset.NewBlueprint(d.object, d.revisions[i], int(v.override), manifest.DefaultPod, func(shared *corev1.Pod) {
		shared.Status.QOSClass, b.imageIDs = qos.ComputePodQOS(shared), pods.ImageIDs(shared, p.Tags)
	})
	if err != nil {
		b = nil
		p.log.Warn("cannot list the pods of other hosts", "daemonset", d.unit, "error", err)
	} else if before := d.former[v]; before != nil && before.Equal(b.Blueprint) && maps.Equal(before.imageIDs, b.imageIDs) {
		b = before // the pods are the same
	}
	if d.blueprints == nil {
		d.blueprints = map[variant]*blueprint{}
	}
	d.blueprints[v] = b
	return b
}

// Fill implements cache.Supply. It releases the lock after each host, so that it does not block the loop for long.
func (p *Pods) Fill() {
	p.mu.Lock()
	p.allCached = true
	p.startIdleTimer()
	hosts := slices.Collect(maps.Values(p.hosts))
	p.mu.Unlock()
	for _, h := range hosts {
		p.mu.Lock()
		if p.hosts[h.Name] == h {
			p.cacheHost(h)
		}
		p.mu.Unlock()
	}
}

// Find implements cache.Supply. It caches all pods of the host that runs the named pod.
func (p *Pods) Find(namespace, name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range p.daemonSets {
		if d.Namespace != namespace || !daemonset.MayHavePod(d.Name, name) {
			continue
		}
		for _, h := range p.hosts {
			if status, _, ok := p.podStatus(h.Name, d); ok && daemonset.PodName(d.Name, status.PodUID) == name {
				p.cacheHost(h)
				return
			}
		}
	}
}

// cacheHost adds the pods of a host to the cache, where they are updated until evictIdle.
func (p *Pods) cacheHost(h *host) {
	if h.cached {
		return
	}
	h.cached = true
	h.pods = make([]*recipe, 0, len(p.daemonSets))
	recipes := make([]cache.Recipe, 0, len(p.daemonSets))
	for _, d := range p.daemonSets {
		if r := p.recipeFor(h.Host, d); r != nil {
			recipes, h.pods = append(recipes, r), append(h.pods, r)
		}
	}
	p.cache.Add(pods.Resource, recipes)
	p.startIdleTimer()
}

// startIdleTimer schedules evictIdle. The caller holds mu.
func (p *Pods) startIdleTimer() {
	if p.idleTimer == nil {
		p.idleTimer = time.AfterFunc(idleTimeout, p.evictIdle)
	}
}

// evictIdle removes the pods from the cache if there was no request within idleTimeout.
func (p *Pods) evictIdle() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.cache.Release(pods.Resource, idleTimeout) {
		p.idleTimer.Reset(idleTimeout)
		return
	}
	for _, h := range p.hosts {
		h.cached, h.pods = false, nil
	}
	for _, d := range p.daemonSets {
		d.blueprints = nil
	}
	p.allCached, p.idleTimer = false, nil
}
