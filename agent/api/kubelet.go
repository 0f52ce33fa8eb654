package api

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"slices"
	"strings"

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
	missingRule := func(resource string) string {
		return accounts.missingRule(c.user, rbac.Request{Verb: verbGet, Resource: resource, Name: accounts.node})
	}
	if !slices.ContainsFunc(resources, func(resource string) bool { return missingRule(resource) == "" }) {
		return c.errRefused(missingRule(resources[0]))
	}
	release, err := p.limits.slots.acquire(w, c)
	if err != nil {
		return err
	}
	defer release()
	r := c.Clone(c.Context())
	r.URL.Path, r.URL.RawPath = path, ""
	p.kubelet.ServeHTTP(w, r)
	return nil
}
