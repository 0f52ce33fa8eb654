package api

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/internal/spec/rbac"
)

// KubeletPort is where pods reach the kubelet's read API.
const KubeletPort = 10250

// kubeletPaths lists all that a pod may read on the kubelet's port. The verb get on one of a path's resources grants it.
var kubeletPaths = map[string][]string{
	"/healthz":          {"nodes/healthz", "nodes/proxy"},
	"/metrics":          {"nodes/metrics"},
	"/metrics/cadvisor": {"nodes/metrics"},
	"/metrics/resource": {"nodes/metrics"},
	"/pods":             {"nodes/pods", "nodes/proxy"},
	"/stats/summary":    {"nodes/stats"},
}

// ServeKubelet is like ServePods, but serves the kubelet's read API. content gets the requests that RBAC grants.
func (s *Server) ServeKubelet(ctx context.Context, l net.Listener, config *tls.Config, content http.Handler) error {
	return s.newPodServer(content).run(ctx, l, config)
}

// dispatchKubelet serves a request on the kubelet's port.
func (p *podServer) dispatchKubelet(w http.ResponseWriter, c *call) error {
	path := strings.TrimSuffix(c.URL.Path, "/")
	if kubeletPaths[path] == nil {
		return response.ErrNoSuchPath()
	}
	if c.Method != http.MethodGet {
		return response.ErrMethodNotAllowed(w, c.Request, http.MethodGet)
	}
	return p.readKubelet(w, c, path, kubeletPaths[path]...)
}

// nodeProxyPath matches the subresource proxy of a Node. Its groups are the Node, with an optional scheme and port, and the kubelet's path.
var nodeProxyPath = regexp.MustCompile(`^/api/v1/nodes/([^/]+)/proxy(/.*)?$`)

// dispatchNodeProxy serves the kubelet's read API as a subresource of this host's Node. It opens no connection, so it reaches no other port.
func (p *podServer) dispatchNodeProxy(w http.ResponseWriter, c *call) error {
	match, own := nodeProxyPath.FindStringSubmatch(c.URL.Path), p.server.node
	withPort, path := fmt.Sprintf("%s:%d", own, KubeletPort), strings.TrimSuffix(match[2], "/")
	if !slices.Contains([]string{own, withPort, "https:" + withPort}, match[1]) {
		return c.errRefused(aboveCeiling + "a pod may reach only the kubelet API of its own Node, " + own)
	}
	if c.Method != http.MethodGet || kubeletPaths[path] == nil {
		return c.errRefused(aboveCeiling + "a pod may only get these paths of the kubelet API: " + strings.Join(slices.Sorted(maps.Keys(kubeletPaths)), ", "))
	}
	return p.readKubelet(w, c, path, "nodes/proxy")
}

// readKubelet serves a path of the kubelet's read API, if RBAC grants the verb get on one of the resources.
func (p *podServer) readKubelet(w http.ResponseWriter, c *call, path string, resources ...string) error {
	accounts := &p.server.accounts
	for _, resource := range resources {
		c.anyOf = append(c.anyOf, rbac.Request{Verb: verbGet, Resource: resource, Name: accounts.node})
	}
	if !accounts.grantsAny(c.user, c.anyOf) {
		return c.errRefused(accounts.missingRule(c.user, c.anyOf[0]))
	}
	release, ok := p.kubeletSlots.Acquire(c.user.limitKey() + path)
	if !ok {
		return apierrors.NewTooManyRequests(fmt.Sprintf("a pod may send at most %d concurrent requests to each path of the kubelet API", maxKubeletPathInFlight), 1)
	}
	defer release()
	r := c.Clone(c.Context())
	r.URL.Path, r.URL.RawPath = path, ""
	cmp.Or(p.kubelet, p.nodeProxy).ServeHTTP(w, r)
	return nil
}

// withKubeletPort returns a Node as a pod sees it. Users see the port of metrics.listen instead, because they have no token for the kubelet's.
func withKubeletPort(node *corev1.Node) *corev1.Node {
	shown := *node
	shown.Status.DaemonEndpoints.KubeletEndpoint.Port = KubeletPort
	return &shown
}
