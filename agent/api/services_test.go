package api_test

import (
	"net/http"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
)

// kube-proxy 1.34 sends these requests. Its watch of Services, and no other, shows that the host has a proxy.
func TestRequestsOfKubeProxy(t *testing.T) {
	var proxy api.ServiceProxy
	h := apitest.Start(t, new(podTokens).configure, func(o *api.Options) { o.ServiceProxy = &proxy })
	bindShipper(h, "system:node-proxier")
	for name, address := range map[string]string{"headless": "None", "web": "10.96.1.1"} {
		h.Cache.Set(corev1.Resource("services"), &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeClusterIP, ClusterIP: address},
		})
	}
	c := podClient(t, h, h.ServePods(t), "pod-1")
	for _, path := range []string{"/api/v1/nodes?fieldSelector=metadata.name%3Dhost-01", "/apis/networking.k8s.io/v1/servicecidrs?limit=500&resourceVersion=0"} {
		if a := c.do(http.MethodGet, path, "", ""); a.code != http.StatusOK {
			t.Errorf("%s: %d %s", path, a.code, a.body)
		}
	}
	other := c.watch("/api/v1/services?watch=true&fieldSelector=spec.type%3DClusterIP")
	defer other.body.Close()
	if other.expect("ADDED headless", "ADDED web"); proxy.Runs() {
		t.Error("any watch of Services counts as a proxy")
	}
	own := c.watch("/api/v1/services?watch=true&fieldSelector=spec.clusterIP%21%3DNone&labelSelector=%21service.kubernetes.io%2Fservice-proxy-name")
	defer own.body.Close()
	if own.expect("ADDED web"); !proxy.Runs() {
		t.Error("the watch of kube-proxy does not count")
	}
}
