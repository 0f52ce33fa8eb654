package api_test

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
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

// Prometheus' chart scrapes /api/v1/nodes/NAME/proxy/metrics.
func TestNodeProxy(t *testing.T) {
	h := apitest.Start(t, new(podTokens).configure)
	c := podClient(t, h, h.ServePods(t), "pod-1")
	h.Cache.Set(rbacv1.Resource("clusterroles"), &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: "metrics"}, Rules: []rbacv1.PolicyRule{
		{Verbs: []string{"get"}, APIGroups: []string{""}, Resources: []string{"nodes", "nodes/metrics"}},
	}})
	for _, tt := range []struct {
		role, method, path string
		code               int
		want               string
	}{
		{"metrics", "GET", "host-01/proxy/metrics", 403, `resources: ["nodes/proxy"]`},
		{"cluster-admin", "GET", "host-01/proxy/metrics/cadvisor", 200, "cadvisor"},
		{"cluster-admin", "GET", "host-01:10250/proxy/pods/", 200, "pods"},
		{"cluster-admin", "GET", "https:host-01:10250/proxy/stats/summary?only_cpu_and_memory=true", 200, "summary"},
		{"cluster-admin", "GET", "host-02/proxy/metrics", 403, "its own Node, host-01"},
		{"cluster-admin", "GET", "host-01:9100/proxy/metrics", 403, ceilingText},
		{"cluster-admin", "GET", "host-01/proxy/metrics/fleet", 403, ceilingText},
		{"cluster-admin", "GET", "host-01/proxy", 403, ceilingText},
		{"cluster-admin", "POST", "host-01/proxy/pods", 403, ceilingText},
	} {
		bindShipper(h, tt.role)
		if a := c.do(tt.method, "/api/v1/nodes/"+tt.path, "", ""); a.code != tt.code || !strings.Contains(a.body+a.status.Message, tt.want) {
			t.Errorf("%s %s with %s: %d %s", tt.method, tt.path, tt.role, a.code, a.body)
		}
	}
}

// Prometheus' role node scrapes the port in daemonEndpoints: over HTTPS with a token, and over HTTP with a kubeconfig.
func TestPodsSeeTheKubeletPort(t *testing.T) {
	h := apitest.Start(t, new(podTokens).configure)
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "host-01"}}
	node.Status.DaemonEndpoints.KubeletEndpoint.Port = 9747
	h.Cache.Set(apitest.Nodes, node)
	bindShipper(h, "cluster-admin")
	pod, user := podClient(t, h, h.ServePods(t), "pod-1"), newClient(t, h, "bob", apitest.Viewers)
	for _, path := range []string{"/api/v1/nodes/host-01", "/api/v1/nodes", "/api/v1/nodes?watch=true&timeoutSeconds=1"} {
		if a := pod.do("GET", path, "", ""); !strings.Contains(a.body, `"Port":10250`) {
			t.Errorf("%s for a pod: %s", path, a.body)
		}
	}
	if a := user.do("GET", "/api/v1/nodes/host-01", "", ""); !strings.Contains(a.body, `"Port":9747`) {
		t.Errorf("for a user: %s", a.body)
	}
}
