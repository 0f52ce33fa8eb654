package api

import (
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
)

// proxyRestartTime is how long a Service proxy may take to restart and reconnect.
const proxyRestartTime = 45 * time.Second

// ServiceProxy records whether a pod of this host implements Services. Such a pod is recognized by its watch: unlike DNS servers and
// monitoring agents, kube-proxy selects Services by manifest.LabelServiceProxyName. Firewall rules would be no proof, because they
// outlive the proxy. ServiceProxy is safe for concurrent use. The zero value is ready for use.
type ServiceProxy struct {
	mu      sync.Mutex
	watches int
	ended   time.Time // of the last watch
}

// Runs reports whether a proxy watches Services, or may be restarting.
func (p *ServiceProxy) Runs() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.watches > 0 || time.Since(p.ended) < proxyRestartTime
}

// connect records a watch, and returns the function that records its end.
func (p *ServiceProxy) connect() (disconnect func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.watches++
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.watches, p.ended = p.watches-1, time.Now()
	}
}

func (c *call) isProxyWatch() bool {
	return c.verb == verbWatch && c.resource.Kind == manifest.KindService && c.user.pod() != nil &&
		strings.Contains(c.URL.Query().Get("labelSelector"), "!"+manifest.LabelServiceProxyName)
}

// warnings explains why a Service has no address that works. sent is the object before the Backend completed it.
func (p *ServiceProxy) warnings(host string, sent, written cache.Object) []string {
	s, ok := written.(*corev1.Service)
	switch {
	case !ok || s.Spec.Type == corev1.ServiceTypeExternalName:
	case manifest.ClusterIPs(s) == nil && sent.(*corev1.Service).Spec.ClusterIP == "":
		return []string{"spec.clusterIP: the Service is headless, because the fleet has no ServiceCIDR: if it needs an address, see docs/kubernetes.md#use-services"}
	case manifest.NeedsProxy(s) && !p.Runs():
		return []string{"spec.clusterIP: no Service proxy runs on " + host + ", and the address works only on hosts that have one: run kube-proxy, see docs/kubernetes.md#use-services"}
	}
	return nil
}
