package api

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/api/internal/rbac"
	"github.com/picketd/picket/agent/api/internal/response"
)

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
	return s.servePods(ctx, l, config, content)
}

// dispatchKubelet authorizes a request on the kubelet's port, and passes it on.
func (p *podServer) dispatchKubelet(w http.ResponseWriter, c *call) error {
	path := strings.TrimSuffix(c.URL.Path, "/")
	resources := kubeletPaths[path]
	if resources == nil {
		return response.ErrNoSuchPath()
	}
	if c.Method != http.MethodGet {
		return response.ErrMethodNotAllowed(w, c.Request, http.MethodGet)
	}
	accounts := &p.server.accounts
	for _, resource := range resources {
		c.anyOf = append(c.anyOf, rbac.Request{Verb: verbGet, Resource: resource, Name: accounts.node})
	}
	if !accounts.grantsAny(c.user, c.anyOf) {
		return c.errRefused(accounts.missingRule(c.user, c.anyOf[0]))
	}
	release, ok := p.kubeletSlots.Acquire(c.user.limitKey() + path)
	if !ok {
		return apierrors.NewTooManyRequests(fmt.Sprintf("a pod may send %d requests at once to a path of the kubelet API", maxKubeletPathInFlight), 1)
	}
	defer release()
	r := c.Clone(c.Context())
	r.URL.Path, r.URL.RawPath = path, ""
	p.kubelet.ServeHTTP(w, r)
	return nil
}
