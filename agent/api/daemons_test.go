package api_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/picketd/picket/agent/api/apitest"
)

// Fluentd watches pods and namespaces below /watch/.
func TestLegacyWatchPaths(t *testing.T) {
	h, _ := start(t)
	c := newClient(t, h, "alice", apitest.Admins)
	for path, want := range map[string]string{
		"/api/v1/watch/pods?fieldSelector=spec.nodeName%3Dhost-01":                           "Pod web-x2z4k",
		"/api/v1/watch/namespaces/default/pods":                                              "Pod web-x2z4k",
		"/api/v1/watch/namespaces/default/pods/web-x2z4k":                                    "Pod web-x2z4k",
		"/api/v1/watch/namespaces/default/pods/web-x2z4k?fieldSelector=status.phase!=Failed": "Pod web-x2z4k",
		"/api/v1/watch/namespaces":                                                           "Namespace default",
		"/api/v1/watch/namespaces/default":                                                   "Namespace default",
		"/apis/apps/v1/watch/daemonsets":                                                     "DaemonSet web",
	} {
		w := c.watch(path)
		if e := w.next(); e.Type != "ADDED" || e.Object.Kind+" "+e.Object.Name != want {
			t.Errorf("%s starts with %s %s %s, want %s", path, e.Type, e.Object.Kind, e.Object.Name, want)
		}
		w.body.Close()
	}

	w := c.watch("/api/v1/watch/namespaces/default/configmaps/b?resourceVersion=" + currentVersion(h))
	defer w.body.Close()
	h.Cache.Set(apitest.ConfigMaps, labelled("a", "web"))
	h.Cache.Set(apitest.ConfigMaps, labelled("b", "web"))
	if e := w.next(); e.Type != "ADDED" || e.Object.Name != "b" {
		t.Errorf("the watch of b reports %s %s", e.Type, e.Object.Name)
	}

	for _, request := range []string{
		"GET /api/v1/watch", "GET /api/v1/watch/nonsense", "GET /api/v1/watch/watch/pods", "GET /api/v1/watch/pods/web-x2z4k",
		"GET /api/v1/watch/namespaces/default/pods/web-x2z4k/log", "DELETE /api/v1/watch/namespaces/default/pods/web-x2z4k",
	} {
		method, path, _ := strings.Cut(request, " ")
		if a := c.do(method, path, "", ""); a.code != http.StatusNotFound {
			t.Errorf("%s: %d %s", request, a.code, a.body)
		}
	}
	if a := newClient(t, h, "bob", "no-role").do(http.MethodGet, "/api/v1/watch/pods", "", ""); !strings.Contains(a.status.Message, `cannot watch resource "pods"`) {
		t.Errorf("without a role: %d %s", a.code, a.body)
	}
}

// The OpenTelemetry collector waits for informers of the kinds that own pods on Kubernetes.
func TestEmptyLists(t *testing.T) {
	h, _ := start(t)
	c := newClient(t, h, "alice", apitest.Admins)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	config := h.Config(t, "bob", apitest.Viewers)
	protobuf := rest.CopyConfig(config)
	protobuf.ContentType = "application/vnd.kubernetes.protobuf"
	client := kubernetes.NewForConfigOrDie(protobuf)
	for gvr, typed := range map[schema.GroupVersionResource]cache.SharedIndexInformer{
		{Group: "apps", Version: "v1", Resource: "deployments"}:  newInformer(client.AppsV1().Deployments(""), &appsv1.Deployment{}),
		{Group: "apps", Version: "v1", Resource: "replicasets"}:  newInformer(client.AppsV1().ReplicaSets(""), &appsv1.ReplicaSet{}),
		{Group: "apps", Version: "v1", Resource: "statefulsets"}: newInformer(client.AppsV1().StatefulSets(""), &appsv1.StatefulSet{}),
		{Group: "batch", Version: "v1", Resource: "cronjobs"}:    newInformer(client.BatchV1().CronJobs(""), &batchv1.CronJob{}),
	} {
		partial := newInformer(metadata.NewForConfigOrDie(config).Resource(gvr).Namespace(corev1.NamespaceDefault), &metav1.PartialObjectMetadata{})
		for _, informer := range []cache.SharedIndexInformer{typed, partial} {
			go informer.RunWithContext(ctx)
			eventually(t, "the sync of "+gvr.Resource, informer.HasSynced)
			if keys := informer.GetStore().ListKeys(); len(keys) > 0 {
				t.Errorf("%s: %v", gvr.Resource, keys)
			}
		}

		group := "/apis/" + gvr.GroupVersion().String()
		path := group + "/namespaces/default/" + gvr.Resource
		if a := c.do(http.MethodGet, path, "", ""); a.code != http.StatusOK || !strings.Contains(a.body, `"items":[]`) {
			t.Errorf("GET %s: %d %s", path, a.code, a.body)
		}
		if a := c.do(http.MethodGet, path+"/web", "", ""); a.code != http.StatusNotFound {
			t.Errorf("GET %s/web: %d %s", path, a.code, a.body)
		}
		if a := c.do(http.MethodPost, path, "application/json", `{"metadata":{"name":"web"}}`); a.code != http.StatusMethodNotAllowed {
			t.Errorf("POST %s: %d %s", path, a.code, a.body)
		}
		review := `{"spec":{"resourceAttributes":{"verb":"list","group":"` + gvr.Group + `","resource":"` + gvr.Resource + `"}}}`
		if a := c.do(http.MethodPost, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", "application/json", review); !strings.Contains(a.body, `"allowed":true`) {
			t.Errorf("the review of listing %s: %d %s", gvr.Resource, a.code, a.body)
		}
		if a := c.do(http.MethodGet, group, "", ""); strings.Contains(a.body, gvr.Resource) {
			t.Errorf("discovery shows %s", gvr.Resource)
		}
	}
}
