package api_test

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/cache"
)

// request is what a client sends, as it is on the wire. Headers are whole lines.
type request struct{ method, target, headers, body string }

// fuzzSeeds touch every handler, each way of writing, and what has gone wrong before.
func fuzzSeeds() []request {
	const cm, ds, pod = inDefault + "/configmaps", appsV1 + "/daemonsets", inDefault + "/pods/web-x2z4k"
	of := func(contentType string) string { return "Content-Type: " + contentType }
	seeds := []request{
		{"POST", cm, of("application/json"), `{"metadata":{"generateName":"a-"},"data":{"a":"b"}}`},
		{"POST", ds + "?fieldValidation=Strict&dryRun=All", of("application/yaml"), web},
		{"POST", cm, of("application/vnd.kubernetes.protobuf"), "k8s\x00\x0a\x0f\x0a\x02v1\x12\x09ConfigMap\x12\x05\x0a\x03\x0a\x01a\x1a\x00\x22\x00"},
		{"PUT", ds + "/web", of("application/json"), applied(`{"minReadySeconds":1}`)},
		{"PATCH", ds + "/web", of(merge), `{"spec":{"template":{"spec":{"containers":null}}},"metadata":{"managedFields":[{}]}}`},
		{"PATCH", ds + "/web?fieldManager=a", of(strategic), `{"spec":{"template":{"spec":{"$setElementOrder/containers":[{"name":"main"}],"containers":[{"name":"main","$patch":"delete"}]}}}}`},
		{"PATCH", ds + "/web", of(jsonPatch), `[{"op":"copy","from":"/spec","path":"/spec/template"},{"op":"move","from":"/a","path":"/b/-1"}]`},
		{"PATCH", ds + "/web?fieldManager=a&force=true", of(applyPatch), applied(`{"template":{"spec":{"containers":[{"name":"main","ports":[{"containerPort":1},{"containerPort":1}]}]}}}`)},
		{"PATCH", ds + "/new?fieldManager=a", of(applyPatch), "a: &a [*a]"},
		{"PATCH", ds + "/new?fieldManager=a", of(applyPatch), "null: 1"},
		{"POST", ds, of("application/yaml"), "null: 1"},
		{"PATCH", "/api/v1/nodes/host-01", of(merge), `{"spec":{"taints":[{"key":"a","effect":"x"}]}}`},
		{"DELETE", ds + "/web?propagationPolicy=Orphan", "", ""},
		{"DELETE", cm + "?labelSelector=a%20in%20(b,c)&fieldSelector=metadata.name!=x", of("application/json"), `{"preconditions":{"uid":"x"},"gracePeriodSeconds":-1}`},
		{"POST", pod + "/eviction", of("application/json"), `{"metadata":{"name":"web-x2z4k"},"deleteOptions":{"dryRun":["All"]}}`},
		{"GET", cm + "?limit=1&continue=eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6MjgxNDc0OTc2NzEwNjU3LCJzdGFydCI6Ii8ifQ", "Accept: application/json;as=Table;v=v1;g=meta.k8s.io", ""},
		{"GET", cm + "?watch=1&resourceVersion=0&timeoutSeconds=1&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan", "", ""},
		{"GET", pod + "/log?tailLines=-1&sinceTime=x&follow=true", "", ""},
		{"GET", pod + "/exec?command=id&stdout=1", "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: v5.channel.k8s.io", ""},
		{"POST", pod + "/exec?command=id&stdin=1", "Connection: Upgrade\r\nUpgrade: SPDY/3.1\r\nX-Stream-Protocol-Version: v4.channel.k8s.io", ""},
		{"PATCH", pod + "/ephemeralcontainers", of(strategic), `{"spec":{"ephemeralContainers":[{"name":"a","image":"b","targetContainerName":"main"}]}}`},
		{"PATCH", inDefault + "/pods/nope/ephemeralcontainers?fieldManager=a", of(applyPatch), `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"nope"}}`},
		{"POST", inDefault + "/pods", of("application/json"), `{"metadata":{"name":"a"},"spec":{"nodeName":"host-01","containers":[{"name":"a","image":"b"}]}}`},
		{"GET", pod + "/portforward?ports=x", "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Protocol: SPDY/3.1+portforward.k8s.io", ""},
		{"POST", pod + "/attach?stdout=1&container=x", "Connection: Upgrade\r\nUpgrade: SPDY/3.1", ""},
		{"GET", "/apis/metrics.k8s.io/v1beta1/namespaces/default/pods?labelSelector=!!", "", ""},
		{"GET", "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/host-01", "", ""},
		{"POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", of("application/json"), `{"spec":{"resourceAttributes":{"verb":"*","resource":"pods","subresource":"x"}}}`},
		{"POST", "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews", of("application/json"), `{}`},
		{"GET", "/openapi/v3/apis/apps/v1?hash=x", "Accept-Encoding: gzip;q=x\r\nIf-None-Match: \"\"\r\nRange: bytes=9-1", ""},
		{"GET", "/api", "Accept: application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList", ""},
		{"GET", "/picket.io/v1/namespaces/default/daemonsets/web/why", "X-Picket-User: a\r\nX-Picket-Group: picket:admins", ""},
		{"OPTIONS", "*", "", ""},
	}
	for _, path := range []string{"/", "/api/v1", "/apis/apps/v1/", "/api/v1/namespaces/default/pods/../secrets/%2e%2e", "//api//v1//pods", "/version", "/api/v1/namespaces/default/status"} {
		seeds = append(seeds, request{"GET", path, "", ""})
	}
	return seeds
}

// FuzzRequests: whatever a client sends, the server answers, and when it refuses, it does so with a Status that a person can read. It
// never takes a client's mistake for its own.
func FuzzRequests(f *testing.F) {
	for _, r := range fuzzSeeds() {
		f.Add(r.method, r.target, r.headers, r.body)
	}
	h := apitest.Start(f)
	populate(f, h)
	setUp := fuzzObjects(f, h)
	f.Fuzz(func(t *testing.T, method, target, headers, body string) {
		r := request{method, target, headers, body}
		if !r.sendable() {
			t.Skip()
		}
		setUp()
		res := r.send(t, h.Socket)
		if res == nil || res.Header.Get("X-Content-Type-Options") == "" {
			return // net/http took it for no request at all
		}
		checkAnswer(t, r, res)
	})
}

// fuzzObjects returns what puts the cache into the state that every request begins with.
func fuzzObjects(f testing.TB, h *apitest.Host) func() {
	k := h.Kubectl(f, "alice", apitest.Admins)
	k.Run(web, "apply", "-f", "-")
	pod := runPod(f, h)
	ds, _ := h.Cache.Get(apitest.DaemonSets, "default", "web")
	return func() {
		for _, r := range []struct{ Group, Resource string }{{"", "configmaps"}, {"", "secrets"}, {"apps", "daemonsets"}} {
			for _, obj := range h.Cache.List(r, "", nil, nil) {
				h.Cache.Delete(r, obj.GetNamespace(), obj.GetName())
			}
		}
		h.Cache.Set(apitest.DaemonSets, ds.DeepCopyObject().(cache.Object))
		h.Cache.Set(apitest.Pods, pod.DeepCopy())
		h.Cache.Set(apitest.ConfigMaps, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "a"}, Data: map[string]string{"a": "b"}})
	}
}

// sendable says whether the request is one on the wire: the rest is net/http's to refuse.
func (r request) sendable() bool {
	return r.method != "" && !strings.ContainsAny(r.method+r.target, " \r\n") && !strings.Contains("\r\n"+r.headers, "\r\n\r\n") &&
		!strings.Contains(strings.ToLower(r.headers), "content-length") && !strings.Contains(strings.ToLower(r.headers), "transfer-encoding")
}

// send returns the beginning of the answer; nil is none that can be read.
func (r request) send(t *testing.T, socket string) *http.Response {
	t.Helper()
	conn, err := net.Dial("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	headers := r.headers
	if headers != "" {
		headers += "\r\n"
	}
	_, _ = fmt.Fprintf(conn, "%s %s HTTP/1.1\r\nHost: picket\r\n%sContent-Length: %d\r\n\r\n%s", r.method, r.target, headers, len(r.body), r.body)
	res, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: r.method})
	if err != nil {
		if errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("%+q is not answered", r)
		}
		return nil
	}
	return res
}

// checkAnswer holds an answer against what every client may expect. What goes on (watches, logs) is not read to its end.
func checkAnswer(t *testing.T, r request, res *http.Response) {
	t.Helper()
	if res.StatusCode < http.StatusBadRequest || r.method == http.MethodHead {
		return
	}
	text, err := io.ReadAll(io.LimitReader(res.Body, 8<<20))
	if err != nil {
		t.Fatalf("%+q: %v", r, err)
	}
	var status metav1.Status
	if err := json.Unmarshal(text, &status); err != nil || status.Kind != "Status" || int(status.Code) != res.StatusCode || !utf8.Valid(text) ||
		strings.TrimSpace(status.Message) == "" || status.Reason == "" {
		t.Errorf("%+q\n%d is no Status that helps: %.1000q", r, res.StatusCode, text)
	}
	if res.StatusCode >= http.StatusInternalServerError && res.StatusCode != http.StatusNotImplemented && !tooNew(status) {
		t.Errorf("%+q\n%d is the server's fault, it says: %s", r, res.StatusCode, status.Message)
	}
	for _, leak := range []string{"runtime error", "goroutine ", "%!"} {
		if strings.Contains(status.Message, leak) && !strings.Contains(fmt.Sprint(r), leak) {
			t.Errorf("%+q\n%q is not for people: %s", r, leak, status.Message)
		}
	}
}

// tooNew is the one server error that a client can ask for: it waits for a version that is not there yet (as in Kubernetes).
func tooNew(s metav1.Status) bool {
	return s.Details != nil && len(s.Details.Causes) == 1 && s.Details.Causes[0].Type == metav1.CauseTypeResourceVersionTooLarge
}
