package api_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
)

// client is a plain HTTP client with a role's certificate.
type client struct {
	t    testing.TB
	http *http.Client
	url  string
}

func newClient(t testing.TB, h *apitest.Host, user string, organizations ...string) *client {
	t.Helper()
	config := h.Config(t, user, organizations...)
	c, err := rest.HTTPClientFor(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.CloseIdleConnections)
	return &client{t: t, http: c, url: h.URL}
}

type answer struct {
	code   int
	header http.Header
	body   string
	status metav1.Status
}

func (c *client) do(method, path, contentType, body string, header ...string) answer {
	c.t.Helper()
	req, err := http.NewRequest(method, c.url+path, bytes.NewReader([]byte(body)))
	if err != nil {
		c.t.Fatal(err)
	}
	if contentType != "" {
		req.Header.Set("Content-Type", contentType)
	}
	for i := 0; i+1 < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	return c.send(req)
}

// send reads the whole answer, of a watch its first event.
func (c *client) send(req *http.Request) answer {
	c.t.Helper()
	resp, err := c.http.Do(req)
	if err != nil {
		c.t.Fatalf("%s %s: %v", req.Method, req.URL, err)
	}
	defer resp.Body.Close()
	read := io.ReadAll
	if resp.StatusCode == http.StatusOK && req.URL.Query().Get("watch") == "true" {
		read = first
	}
	text, err := read(resp.Body)
	if err != nil {
		c.t.Fatalf("%s %s: %v", req.Method, req.URL, err)
	}
	a := answer{code: resp.StatusCode, header: resp.Header, body: string(text)}
	_ = json.Unmarshal(text, &a.status) // logs and tables are none
	return a
}

// initial makes a watch begin with what there is and a bookmark: it says something even when there is nothing.
const initial = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"

// first reads a watch's first event.
func first(r io.Reader) ([]byte, error) { return bufio.NewReader(r).ReadBytes('\n') }

// A certificate of another authority is no certificate.
func TestForeignCertificate(t *testing.T) {
	h, other := apitest.Start(t), apitest.Start(t)
	config := h.Config(t, "")
	foreign := other.Config(t, "mallory", apitest.Admins)
	config.CertData, config.KeyData = foreign.CertData, foreign.KeyData
	c, err := rest.HTTPClientFor(config)
	if err != nil {
		t.Fatal(err)
	}
	defer c.CloseIdleConnections()
	resp, err := c.Get(h.URL + "/api/v1/nodes")
	if err == nil {
		resp.Body.Close()
		if resp.StatusCode != http.StatusUnauthorized {
			t.Errorf("a foreign certificate got %d", resp.StatusCode)
		}
	}
}

// The socket's users are admins; writes through it carry its name.
func TestSocketIsAdmin(t *testing.T) {
	h := apitest.Start(t)
	c := &client{t: t, url: "http://picket", http: socketClient(t, h.Socket)}
	if a := c.do("POST", "/api/v1/namespaces/default/configmaps", "application/yaml", settings); a.code != http.StatusCreated {
		t.Fatalf("create through the socket: %d %s", a.code, a.body)
	}
	if w := h.Backend.Writes(); len(w) != 1 || w[0].Author != api.SocketUser {
		t.Errorf("writes were %+v", w)
	}
}

func TestSecretsAreHidden(t *testing.T) {
	log := &auditLog{}
	h := apitest.Start(t, log.configure)
	secret := func(value string) *corev1.Secret {
		return &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "password", Annotations: map[string]string{
				corev1.LastAppliedConfigAnnotation: `{"data":{"p":"` + base64.StdEncoding.EncodeToString([]byte(value)) + `"}}`, "note": "kept",
			}},
			Data: map[string][]byte{"p": []byte(value)},
		}
	}
	const one = "/api/v1/namespaces/default/secrets/password"
	paths := []string{one, "/api/v1/secrets", "/api/v1/secrets?includeObject=Object", "/api/v1/secrets?watch=true&" + initial}
	accepts := []string{
		"application/json", "application/json;as=Table;v=v1;g=meta.k8s.io", "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io",
	}
	shows := func(text string) bool { return strings.Contains(text, "aHVudGVyM") || strings.Contains(text, "hunter") }
	for _, org := range []string{apitest.Viewers, apitest.Operators, apitest.Admins} {
		c := newClient(t, h, "u", org)
		for _, accept := range accepts {
			h.Cache.Set(apitest.Secrets, secret("hunter2"))
			for _, path := range paths {
				a := c.do("GET", path, "", "", "Accept", accept)
				if a.code != http.StatusOK || !strings.Contains(a.body, "password") {
					t.Fatalf("%s: %d %s", path, a.code, a.body)
				}
				if shown := shows(a.body); shown && org != apitest.Admins || !shown && org == apitest.Admins && accept == accepts[0] {
					t.Errorf("%s gets in %s as %s: %s", org, path, accept, a.body)
				}
			}
			w := c.watch("/api/v1/secrets?watch=true&includeObject=Object", "Accept", accept)
			h.Cache.Set(apitest.Secrets, secret("hunter3"))
			h.Cache.Delete(apitest.Secrets, "default", "password")
			for _, want := range []string{"ADDED", "MODIFIED", "DELETED"} {
				if text, err := w.in.ReadString('\n'); err != nil || !strings.Contains(text, want) || shows(text) && org != apitest.Admins {
					t.Errorf("%s is told as %s: %v %s", org, accept, err, text)
				}
			}
			w.body.Close()
		}
		if org == apitest.Admins {
			continue
		}
		// What they may not change they do not get to see by trying either.
		h.Cache.Set(apitest.Secrets, secret("hunter2"))
		for _, method := range []string{"PATCH", "PUT", "DELETE", "POST"} {
			if a := c.do(method, one+"?dryRun=All", "application/merge-patch+json", "{}"); a.code < 400 || shows(a.body) {
				t.Errorf("%s tries %s: %d %s", org, method, a.code, a.body)
			}
		}
	}
	// The log is read by others than admins: what was wrong with a Secret is told to who sent it.
	h.Cache.Set(apitest.Secrets, secret("hunter2"))
	admin := newClient(t, h, "alice", apitest.Admins)
	for _, body := range []string{`{"data":{"p":"hunter4"}}`, `{"hunter5":1}`, `{"data":{"hunter 6":""}}`} {
		if a := admin.do("PATCH", one+"?fieldValidation=Strict", "application/merge-patch+json", body); a.code < 400 {
			t.Errorf("%s: %d %s", body, a.code, a.body)
		}
	}
	if text := log.String(); shows(text) || !strings.Contains(text, `"resource":"secrets"`) {
		t.Errorf("the log says %s", text)
	}
}

// operators' updates are judged by what they change.
func TestOperatorChanges(t *testing.T) {
	h, _ := start(t)
	k := h.Kubectl(t, "olga", apitest.Operators)
	alice := h.Kubectl(t, "alice", apitest.Admins)
	alice.Run("", "set", "image", "ds/web", "main=busybox:2")
	alice.Run("", "create", "cm", "settings")
	tests := []struct {
		args    string
		allowed bool
	}{
		{"rollout undo ds/web", true},
		{"rollout restart ds/web", true},
		{"annotate ds web picket.io/paused=true", true},
		{"label ds web tier=front", true},
		{"label node host-01 zone=a", true},
		{"cordon host-01", true},
		{"uncordon host-01", true},
		{"set image ds/web main=evil", false},
		{"set env ds/web A=b", false},
		{"annotate ds web kubectl.kubernetes.io/last-applied-configuration={} --overwrite", false},
		{`patch ds web -p {"spec":{"template":{"metadata":{"annotations":{"kubectl.kubernetes.io/restartedAt":"now"}},"spec":{"hostPID":true}}}}`, false},
		{`patch ds web -p {"spec":{"template":{"metadata":{"annotations":{"other":"now"}}}}}`, false},
		{`patch ds web -p {"spec":{"template":{"metadata":{"annotations":{"picket.io/overrides":"[{\"nodes\":\"a\",\"spec\":{\"hostPID\":true}}]"}}}}}`, false},
		{`patch ds web -p {"spec":{"template":{"metadata":{"annotations":{"picket.io/from-node":"rack"}}}}}`, false},
		{`patch ds web -p {"spec":{"minReadySeconds":5}}`, false},
		{"annotate node host-01 kubectl.kubernetes.io/last-applied-configuration=", false},
		{"annotate ds web meta.helm.sh/release-name=", false},
		{"taint node host-01 a=b:NoExecute", false},
		{"delete node host-01", false},
		{"delete ds web", false},
		{"label cm settings a=b", false},
		{"create cm more", false},
		{"exec web-x2z4k -- id", false},
		{"delete pod web-x2z4k", true},
	}
	for _, tt := range tests {
		r := k.Try("", strings.Split(tt.args, " ")...)
		if (r.Code == 0) != tt.allowed {
			t.Errorf("kubectl %s as an operator: exit %d\n%s%s", tt.args, r.Code, r.Out, r.Err)
		}
		if !tt.allowed && !strings.Contains(strings.ToLower(r.Err), "forbidden") {
			t.Errorf("kubectl %s as an operator: %s", tt.args, r.Err)
		}
	}
	obj, _ := h.Cache.Get(apitest.DaemonSets, "default", "web")
	if image := obj.(*appsv1.DaemonSet).Spec.Template.Spec.Containers[0].Image; image != "busybox:1.36" {
		t.Errorf("after the undo the image is %s", image)
	}
}

func TestCanI(t *testing.T) {
	h := apitest.Start(t)
	type ask = authorizationv1.ResourceAttributes
	tests := []struct {
		org  string
		ask  ask
		want bool
	}{
		{apitest.Viewers, ask{Verb: "get", Resource: "pods", Subresource: "log"}, true},
		{apitest.Viewers, ask{Verb: "list", Resource: "secrets"}, true},
		{apitest.Viewers, ask{Verb: "delete", Resource: "pods"}, false},
		{apitest.Operators, ask{Verb: "delete", Resource: "pods"}, true},
		{apitest.Operators, ask{Verb: "patch", Group: "apps", Resource: "daemonsets"}, true},
		{apitest.Operators, ask{Verb: "create", Group: "apps", Resource: "daemonsets"}, false},
		{apitest.Operators, ask{Verb: "create", Resource: "pods", Subresource: "exec"}, false},
		{apitest.Operators, ask{Verb: "*", Group: "*", Resource: "*"}, false},
		{apitest.Admins, ask{Verb: "*", Group: "*", Resource: "*"}, true},
		{apitest.Admins, ask{Verb: "create", Resource: "nodes"}, false},
		{apitest.Admins, ask{Verb: "get", Resource: "podtemplates"}, false},
	}
	for _, tt := range tests {
		config := h.Config(t, "u", tt.org)
		config.ContentType = runtime.ContentTypeProtobuf // as kubectl sends it; kubectl itself would end this process on a "no"
		review := &authorizationv1.SelfSubjectAccessReview{Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &tt.ask}}
		got, err := kubernetes.NewForConfigOrDie(config).AuthorizationV1().SelfSubjectAccessReviews().Create(context.Background(), review, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if got.Status.Allowed != tt.want {
			t.Errorf("%+v as %s: %+v", tt.ask, tt.org, got.Status)
		}
	}
}

// unverified is a TLS configuration that asks for certificates and believes them all.
func unverified() *tls.Config { return &tls.Config{ClientAuth: tls.RequireAnyClientCert} }
