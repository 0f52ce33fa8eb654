package api_test

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/jsonpath"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/metrics"
)

// daemonRequest is a GET request of a daemon. VERSION in the path is the resourceVersion of a list. fields is a JSONPath template of what
// the daemon reads from the response, or from a watch's first event.
type daemonRequest struct {
	path         string
	code         int
	fields, want string
}

// What log shippers copy from a pod and a namespace into a record.
const (
	podFields = "{.metadata.uid} {.metadata.labels.app} {.metadata.annotations.note} {.spec.nodeName} {.status.podIP} " +
		"{.status.containerStatuses[0]['name','containerID','image','imageID']}"
	podValues       = "uid-web-1 web hello host-01 10.88.0.7 main containerd://ab busybox:1.36 busybox@sha256:cd"
	namespaceFields = "{.metadata.uid} {.metadata.labels.team}"
	namespaceValues = "uid-default sales"
	ownPods         = "fieldSelector=spec.nodeName%3Dhost-01"
)

func inItems(fields string) string { return "{range .items[*]}" + fields + "{end}" }
func inEvent(fields string) string { return "{.type} " + strings.ReplaceAll(fields, "{.", "{.object.") }

// daemonRequests has the requests of the daemons in docs/reference/daemons.md that no test runs. Those of Fluent Bit and Fluentd were
// recorded; the others follow from the programs' source. Falco and Logstash send none.
var daemonRequests = []struct {
	name         string
	resources    string // that the daemon's published role may read, as far as the requests need them
	accept       string
	api, kubelet []daemonRequest
}{
	{name: "Fluent Bit", resources: "namespaces pods", api: []daemonRequest{
		{"/api/v1/namespaces/default/pods/web-1", 200, podFields, podValues},
		{"/api/v1/namespaces/default/pods/deleted", 404, "{.reason}", "NotFound"},
	}},
	{name: "Fluentd", resources: "namespaces pods", accept: "*/*", api: []daemonRequest{
		{"/api", 200, "{.versions[*]}", "v1"},
		{"/api/v1", 200, `{.resources[?(@.name=="pods")].kind} {.resources[?(@.name=="namespaces")].kind}`, "Pod Namespace"},
		{"/api/v1/pods?" + ownPods + "&resourceVersion=0", 200, inItems(podFields), podValues},
		{"/api/v1/namespaces?resourceVersion=0", 200, inItems(namespaceFields), namespaceValues},
		{"/api/v1/watch/pods?" + ownPods + "&resourceVersion=VERSION", 200, inEvent(podFields), "MODIFIED " + podValues},
		{"/api/v1/watch/namespaces?resourceVersion=VERSION", 200, inEvent(namespaceFields), "MODIFIED " + namespaceValues},
		{"/api/v1/namespaces/default/pods/web-1", 200, podFields, podValues},
		{"/api/v1/namespaces/default", 200, namespaceFields, namespaceValues},
	}},
	{name: "Vector", resources: "namespaces nodes pods", api: []daemonRequest{
		{"/api/v1/pods?" + ownPods + "&labelSelector=vector.dev%2Fexclude%21%3Dtrue&limit=500", 200, inItems(podFields), podValues},
		{"/api/v1/pods?" + ownPods + "&labelSelector=vector.dev%2Fexclude%21%3Dtrue&watch=true&resourceVersion=VERSION", 200, inEvent(podFields), "MODIFIED " + podValues},
		{"/api/v1/namespaces?labelSelector=vector.dev%2Fexclude%21%3Dtrue&limit=500", 200, inItems(namespaceFields), namespaceValues},
		{"/api/v1/nodes?fieldSelector=metadata.name%3Dhost-01&limit=500", 200, inItems("{.metadata.labels.disk}"), "ssd"},
	}},
	{name: "Filebeat", resources: "namespaces nodes pods replicasets jobs", accept: "application/json, */*", api: []daemonRequest{
		{"/api/v1/pods?" + ownPods, 200, inItems(podFields), podValues},
		{"/api/v1/nodes?fieldSelector=metadata.name%3Dhost-01", 200, inItems("{.metadata.labels.disk}"), "ssd"},
		{"/api/v1/namespaces", 200, inItems(namespaceFields), namespaceValues},
		{"/apis/apps/v1/replicasets", 200, "{.items}", "[]"},
		{"/apis/batch/v1/jobs", 200, "{.items}", "[]"},
		{"/api/v1/namespaces/kube-system/configmaps/kubeadm-config", 403, "{.reason}", "Forbidden"}, // it continues without a cluster name
	}},
	{name: "Datadog", resources: "endpointslices events nodes nodes/proxy pods services", api: []daemonRequest{
		{"/api/v1/events?limit=1", 200, "{.kind}", "EventList"},
		{"/api/v1/services?limit=1", 200, "{.kind}", "ServiceList"},
		{"/api/v1/pods?limit=1", 200, "{.kind}", "PodList"},
		{"/api/v1/nodes?limit=1", 200, "{.kind}", "NodeList"},
		{"/api/v1/nodes/host-01", 200, "{.metadata.labels.disk}", "ssd"},
		{"/apis/discovery.k8s.io/v1/endpointslices?resourceVersion=0", 200, "{.kind}", "EndpointSliceList"},
	}, kubelet: []daemonRequest{
		{"/healthz?verbose", 200, "", ""},
		{"/pods", 200, inItems(podFields + " {.metadata.ownerReferences[0]['kind','name']}"), podValues + " DaemonSet web"},
		// It skips these after a 404, but would parse any other response.
		{"/spec/", 404, "", ""},
		{"/metrics/probes", 404, "", ""},
		{"/metrics/slis", 404, "", ""},
	}},
}

func TestRequestsOfDaemons(t *testing.T) {
	h := apitest.Start(t, new(podTokens).configure)
	bindShipper(h, "daemon")
	h.Cache.Set(apitest.Pods, podOn("host-02", "web-2"))
	h.Cache.Set(apitest.Nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "host-01", Labels: map[string]string{"disk": "ssd"}}})
	pod := changePodAndNamespace(h.Cache)
	healthy := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	kubelet := metrics.NewKubeletHandler(metrics.Kubernetes{Pods: func() []*corev1.Pod { return []*corev1.Pod{pod} }}, t.TempDir(), healthy)
	apiURL, kubeletURL := h.ServePods(t), h.ServeKubelet(t, kubelet)
	for _, daemon := range daemonRequests {
		t.Run(daemon.name, func(t *testing.T) {
			h.Cache.Set(rbacv1.Resource("clusterroles"), &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: "daemon"}, Rules: []rbacv1.PolicyRule{
				{Verbs: []string{"get", "list", "watch"}, APIGroups: []string{"", "apps", "batch", "discovery.k8s.io"}, Resources: strings.Fields(daemon.resources)},
			}})
			for url, requests := range map[string][]daemonRequest{apiURL: daemon.api, kubeletURL: daemon.kubelet} {
				for _, r := range requests {
					r.check(t, h, url, daemon.accept)
				}
			}
		})
	}
}

// changePodAndNamespace stores new versions of the pod and the namespace that the daemons read.
func changePodAndNamespace(cache *cache.Cache) *corev1.Pod {
	annotations := map[string]string{"note": "hello"}
	if old, ok := cache.Get(apitest.Pods, "default", "web-1"); ok {
		annotations["previous"] = old.GetResourceVersion()
	}
	cache.Set(apitest.Namespaces, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{
		Name: "default", UID: "uid-default", Labels: map[string]string{"team": "sales"}, Annotations: annotations,
	}})
	pod := podOn("host-01", "web-1")
	pod.Annotations = annotations
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", ContainerID: "containerd://ab", Image: "busybox:1.36", ImageID: "busybox@sha256:cd"}}
	cache.Set(apitest.Pods, pod)
	return pod
}

// check sends the request as Fluent Bit and Fluentd do: with HTTP/1.1, on a connection of its own.
func (r daemonRequest) check(t *testing.T, h *apitest.Host, url, accept string) {
	t.Helper()
	config, err := rest.TLSConfigFor(h.Config(t, ""))
	if err != nil {
		t.Fatal(err)
	}
	config.NextProtos = nil
	pod, _ := h.Cache.Get(apitest.Pods, "default", "web-1") // the last change
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url+strings.Replace(r.path, "VERSION", pod.GetResourceVersion(), 1), nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Host, request.Close = "kubernetes.default.svc", true
	request.Header.Set("Authorization", "Bearer pod-1")
	if accept != "" {
		request.Header.Set("Accept", accept)
	}
	changePodAndNamespace(h.Cache) // the first event of a watch
	response, err := (&http.Transport{TLSClientConfig: config}).RoundTrip(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if got := readFields(response.Body, r.fields); response.StatusCode != r.code || got != r.want {
		t.Errorf("%s: %d %q, want %d %q", r.path, response.StatusCode, got, r.code, r.want)
	}
}

// readFields applies a JSONPath template to the first JSON value of a body. It returns the text of an error instead.
func readFields(body io.Reader, fields string) string {
	if fields == "" {
		return ""
	}
	var (
		value any
		out   strings.Builder
	)
	template := jsonpath.New("fields")
	err := template.Parse(fields)
	if err == nil {
		err = json.NewDecoder(body).Decode(&value)
	}
	if err == nil {
		err = template.Execute(&out, value)
	}
	if err != nil {
		return err.Error()
	}
	return out.String()
}
