package api_test

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api/apitest"
)

func TestKubeletAuthorization(t *testing.T) {
	h := apitest.Start(t, new(podTokens).configure)
	url := h.ServeKubelet(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.URL.Path) }))
	c := podClient(t, h, url, "pod-1")
	bindShipper(h, "monitor")
	paths := strings.Fields("/healthz /metrics /metrics/cadvisor /metrics/resource /pods /pods/ /stats/summary")
	for _, tt := range []struct{ resource, node, granted string }{
		{"nodes", "host-01", ""},
		{"nodes/stats", "host-02", ""},
		{"nodes/stats", "host-01", "/stats/summary"},
		{"nodes/metrics", "host-01", "/metrics /metrics/cadvisor /metrics/resource"},
		{"nodes/pods", "host-01", "/pods /pods/"},
		{"nodes/healthz", "host-01", "/healthz"},
		{"nodes/proxy", "host-01", "/healthz /pods /pods/"},
	} {
		h.Cache.Set(rbacv1.Resource("clusterroles"), &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: "monitor"}, Rules: []rbacv1.PolicyRule{
			{Verbs: []string{"get"}, APIGroups: []string{""}, Resources: []string{tt.resource}, ResourceNames: []string{tt.node}},
		}})
		for _, path := range paths {
			a, granted := c.do("GET", path, "", ""), slices.Contains(strings.Fields(tt.granted), path)
			if granted && a.body != strings.TrimSuffix(path, "/") || !granted && a.code != http.StatusForbidden {
				t.Errorf("%s with %s of %s: %d %s", path, tt.resource, tt.node, a.code, a.body)
			}
		}
	}

	bindShipper(h, "cluster-admin")
	for request, code := range map[string]int{"POST /pods": 405, "GET /sd": 404, "GET /metrics/fleet": 404, "GET /version": 404, "GET /api/v1/pods": 404} {
		method, path, _ := strings.Cut(request, " ")
		if a := c.do(method, path, "", ""); a.code != code {
			t.Errorf("%s: %d, want %d", request, a.code, code)
		}
	}
	admin := newClient(t, h, "alice", apitest.Admins)
	admin.url = url
	for name, c := range map[string]*client{"a certificate": admin, "a wrong token": podClient(t, h, url, "x")} {
		for _, path := range paths {
			if a := c.do("GET", path, "", ""); a.code != http.StatusUnauthorized {
				t.Errorf("%s with %s: %d", path, name, a.code)
			}
		}
	}
}
