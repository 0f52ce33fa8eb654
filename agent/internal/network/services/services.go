// Package services gives Services their addresses from the fleet's ServiceCIDRs, and keeps the addresses unique. It also publishes the
// Service of the pod API, and reports a host without a Service proxy. While the fleet has no ServiceCIDR, new Services are headless, and
// nothing else happens.
package services

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/podapi"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
)

const (
	// checkInterval is the least time between two checks.
	checkInterval = time.Second
	// proxyStartTime is how long the proxy may take to start after the first Service needs it. proxyReconnectTime applies instead if
	// Services exist when the agent starts: the host may have booted, and clients wait up to a minute before they reconnect.
	proxyStartTime, proxyReconnectTime = 40 * time.Second, 2 * time.Minute
)

const proxyMissing = "Services with a cluster IP do not work on this host, because no Service proxy runs here: " +
	"run kube-proxy on this host, see docs/kubernetes.md#use-services"

var apiService = manifest.Ref{Kind: manifest.KindService, Namespace: metav1.NamespaceDefault, Name: pod.APIServiceName}

// Registry saves a Service that a door has given other addresses, after a conflict or because the Service was pending.
type Registry interface {
	PutObjects(author string, list ...manifest.Object) error
}

// Manager owns the addresses of Services. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	hosts    *hosts.Manager
	registry Registry
	// Proxy is updated by the API server.
	Proxy api.ServiceProxy

	nextCheck     time.Time // zero while there is nothing to check
	changed       bool      // since the last check
	loaded        bool      // objects were loaded at the start, and have not been checked yet
	proxyDue      time.Time // from when a proxy must run; zero while no Service needs one
	conflictSince time.Time // zero while all addresses are unique, and no Service is pending
}

// New returns a Manager.
func New(env *core.Env, hosts *hosts.Manager, registry Registry) *Manager {
	return &Manager{Env: env, hosts: hosts, registry: registry}
}

// Changed records that a Service or ServiceCIDR has changed in the cache.
func (m *Manager) Changed() {
	m.publishAPIService()
	m.loaded = m.loaded || m.StartedAt.IsZero()
	m.changed = true
	if m.nextCheck.IsZero() {
		m.nextCheck = m.Now()
	}
}

// CheckTask is the next check for conflicts and for the Service proxy.
func (m *Manager) CheckTask() core.Task { return core.Task{Due: &m.nextCheck, Run: m.check} }

func (m *Manager) check() {
	now := m.Now()
	if m.changed || !m.conflictSince.IsZero() {
		m.changed = false
		var all []*corev1.Service
		if m.hasRange() {
			all = core.ListCached[*corev1.Service](m.Env, objects.ResourceServices)
		}
		m.expectProxy(slices.ContainsFunc(all, manifest.NeedsProxy), now)
		m.hosts.SetProblem(condition.ServiceConflict, reasons.AddressOrPortTaken, cmp.Or(m.resolveConflicts(all, now), m.checkDeletedRange()))
	}
	message := ""
	if !m.proxyDue.IsZero() && now.After(m.proxyDue) && !m.Proxy.Runs() {
		message = proxyMissing
	}
	m.hosts.SetProblem(condition.ServiceProxyMissing, reasons.NoProxyConnected, message)
	reason, omitted := m.omittedEndpoints()
	m.hosts.SetProblem(condition.ServiceEndpointsOmitted, reason, omitted)
	m.nextCheck = now.Add(checkInterval)
	if !m.changed && m.proxyDue.IsZero() && m.conflictSince.IsZero() {
		m.nextCheck = time.Time{}
	}
}

// checkDeletedRange reports the Services to which a door gave an address while another door deleted the last ServiceCIDR.
func (m *Manager) checkDeletedRange() string {
	if m.hasRange() || m.CheckWritable(core.AnyKey) != nil {
		return ""
	}
	var names []string
	for _, s := range core.ListCached[*corev1.Service](m.Env, objects.ResourceServices) {
		if len(manifest.ClusterIPs(s)) > 0 && s.Annotations[manifest.AnnotationClusterIPOrigin] != "" {
			names = append(names, s.Namespace+"/"+s.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return "the address of Service " + objects.ListKeys(names) + " is from a deleted ServiceCIDR: create the ServiceCIDR again, or delete the Service"
}

func (m *Manager) expectProxy(needed bool, now time.Time) {
	switch {
	case !needed:
		m.proxyDue = time.Time{}
	case !m.proxyDue.IsZero():
	case m.loaded:
		m.proxyDue = now.Add(proxyReconnectTime)
	default:
		m.proxyDue = now.Add(proxyStartTime)
	}
	m.loaded = false
}

func (m *Manager) hasRange() bool { return m.Cache.Len(objects.ResourceServiceCIDRs) > 0 }

// publishAPIService publishes the Service default/kubernetes with the address of this host's pod API. It is never stored, because hosts
// may have different addresses. A Service with that name that was stored before the fleet had a range takes precedence.
func (m *Manager) publishAPIService() {
	key := objects.Key(apiService)
	if o, stored := m.Store.Get(key); stored && !o.Deleted {
		return
	}
	ranges := core.ListCached[*networkingv1.ServiceCIDR](m.Env, objects.ResourceServiceCIDRs)
	if len(ranges) == 0 || m.Defaults.Issuer == nil {
		m.Cache.Delete(objects.ResourceServices, apiService.Namespace, apiService.Name)
		return
	}
	s := pod.APIService(m.Defaults.Issuer.Address())
	s.UID, s.CreationTimestamp = daemonset.UID(apiService.Kind, s.Namespace, s.Name, m.Store.Birth(key)), ranges[0].CreationTimestamp
	// picketd redirects the address itself, so the pods' access to the API does not depend on kube-proxy.
	s.Labels = map[string]string{"component": "apiserver", "provider": "kubernetes", manifest.LabelServiceProxyName: "picketd"}
	s.Spec.ClusterIPs, s.Spec.IPFamilies = []string{s.Spec.ClusterIP}, []corev1.IPFamily{corev1.IPv4Protocol}
	s.Spec.IPFamilyPolicy, s.Spec.Ports[0].TargetPort = ptr.To(corev1.IPFamilyPolicySingleStack), intstr.FromInt32(podapi.ListenPort)
	manifest.Default(s)
	m.Cache.Set(objects.ResourceServices, s)
}
