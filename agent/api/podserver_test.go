package api_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/podapi"
	"github.com/picketd/picket/internal/testkit/longtest"
)

const (
	shipperUser = "system:serviceaccount:default:shipper"
	ceilingText = "does not allow pods to do this"
)

// podTokens accepts every token that starts with "pod-", as that of a pod with this name, unless it is stored in gone.
type podTokens struct{ gone sync.Map }

func shipperSpec() corev1.PodSpec {
	return corev1.PodSpec{
		ServiceAccountName: "shipper", ImagePullSecrets: []corev1.LocalObjectReference{{Name: "login"}},
		Volumes: []corev1.Volume{{VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "own"}}}},
	}
}

func (p *podTokens) configure(o *api.Options) {
	o.PodToken = func(token string, audiences []string) (*corev1.Pod, []string, error) {
		if _, gone := p.gone.Load(token); gone || !strings.HasPrefix(token, "pod-") {
			return nil, nil, errors.New("no pod has this token")
		}
		matched := slices.DeleteFunc(slices.Clone(audiences), func(a string) bool { return a != "proxy" })
		return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: token, UID: types.UID(token)}, Spec: shipperSpec()}, matched, nil
	}
}

// podClient returns a client with a token and its own HTTP/2 connection.
func podClient(t *testing.T, h *apitest.Host, url, token string) *client {
	t.Helper()
	config, err := rest.TLSConfigFor(h.Config(t, ""))
	if err != nil {
		t.Fatal(err)
	}
	connections := &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: true}
	t.Cleanup(connections.CloseIdleConnections)
	return &client{t: t, url: url, http: &http.Client{Transport: transport.NewBearerAuthRoundTripper(token, connections)}}
}

func bindShipper(h *apitest.Host, role string) {
	h.Cache.Set(rbacv1.Resource("clusterrolebindings"), &rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "shipper"}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: role},
		Subjects: []rbacv1.Subject{{Kind: "ServiceAccount", Namespace: "default", Name: "shipper"}},
	})
}

// isolatedFleet fails the test if a host contacts another.
type isolatedFleet struct {
	api.Fleet
	t *testing.T
}

func (f isolatedFleet) Transport(node string) (http.RoundTripper, error) {
	f.t.Errorf("a pod's request went to %s", node)
	return f.Fleet.Transport(node)
}

// documentedCeiling returns a function that reports whether trust.md allows a verb on a resource or path without a restriction.
func documentedCeiling(t *testing.T) func(verb, what string) bool {
	text, err := os.ReadFile("../../docs/design/trust.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "## What a pod may do\n")
	section, _, _ = strings.Cut(section, "\n## ")
	var allowed []string
	for _, row := range regexp.MustCompile(`(?m)^\| ([a-z, ]+) \| (.*) \| \|$`).FindAllStringSubmatch(section, -1) {
		for _, name := range regexp.MustCompile("`(.*?)`").FindAllStringSubmatch(row[2], -1) {
			for verb := range strings.SplitSeq(row[1], ", ") {
				allowed = append(allowed, verb+" "+name[1])
			}
		}
	}
	return func(verb, what string) bool {
		return !strings.HasPrefix(what, "/apis/picket.io/") && slices.ContainsFunc(allowed, func(entry string) bool {
			prefix, wildcard := strings.CutSuffix(entry, "*")
			return entry == verb+" "+what || wildcard && strings.HasPrefix(verb+" "+what, prefix)
		})
	}
}

// issueToken gives a host the agent's token issuer and a pod, and returns the pod's token.
func issueToken(t *testing.T, o *api.Options) string {
	issuer := podapi.NewIssuer(netip.MustParseAddr("10.87.0.1"), o.NodeName, filepath.Join(t.TempDir(), "keys.json"), o.Cache)
	if err := issuer.LoadKeys(); err != nil {
		t.Fatal(err)
	}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "pod-1", UID: "pod-1"}, Spec: shipperSpec()}
	pod.Spec.NodeName, o.PodToken = o.NodeName, issuer.Verify
	o.Cache.Set(apitest.Pods, pod)
	token, err := issuer.Token(pod, "")
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// With cluster-admin, a token may do what docs/design/trust.md lists, and gets the same answers from a door and a plain host.
func TestEveryRouteWithAToken(t *testing.T) {
	longtest.SkipIfShort(t)
	tokens := map[string]string{} // by host
	f := apitest.StartFleet(t, threeHosts, func(o *api.Options) {
		tokens[o.NodeName] = issueToken(t, o)
		o.Fleet, o.Keeper = isolatedFleet{o.Fleet, t}, func() (string, error) { return "host-02", nil }
		o.Joins = apitest.Joins{}
		o.PeerHandler, o.Levels, o.Backups, o.Images = http.NotFoundHandler(), levels{}, apitest.Backups{}, &apitest.Images{}
		o.Pruner = &apitest.Pruner{}
	})
	hosts := []*apitest.Host{f.Host("host-01"), f.Host("host-03")}
	var urls []string
	for _, h := range hosts {
		bindShipper(h, "cluster-admin")
		x := metav1.ObjectMeta{Namespace: "none", Name: "x"}
		h.Cache.Set(apitest.Nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "host-02"}})
		h.Cache.Set(apitest.Pods, &corev1.Pod{ObjectMeta: x, Spec: corev1.PodSpec{NodeName: "host-02"}})
		urls = append(urls, h.ServePods(t))
	}
	hosts[0].Cache.Set(apitest.Secrets, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "none", Name: "x"}}) // only doors have it

	all := routes(t, newClient(t, hosts[0], "root", apitest.Admins))
	for _, name := range []string{"apps/deployments", "apps/replicasets", "apps/statefulsets", "batch/cronjobs", "networking.k8s.io/ingresses"} {
		group, name, _ := strings.Cut(name, "/")
		all = append(all, routesOf("apis/"+group+"/v1", metav1.APIResource{Name: name, Namespaced: true, Verbs: metav1.Verbs{"get", "list", "watch", "create"}})...)
	}
	for i, r := range all {
		if parts := strings.Split(r.path, "/"); parts[1] == "apis" {
			all[i].what += "." + parts[2]
		}
	}
	paths := []string{"/picket.io/v1/revocations GET", "/picket.io/v1/revocations/user/x POST", "/debug/pprof/heap GET", "/livez GET"}
	for row := range who(t) {
		if row[0] == '/' && !strings.Contains(row, "/leases/") {
			paths = append(paths, row)
		}
	}
	for _, row := range paths {
		path, method, _ := strings.Cut(row, " ")
		all = append(all, route{path, strings.ToLower(method), method, path})
	}
	all = append(all, routesOf("api/v1", metav1.APIResource{Name: "nodes/status", Verbs: metav1.Verbs{"patch", "update"}})...)
	all = slices.DeleteFunc(all, func(r route) bool { // these go to the keeper: see TestLeasesOfPods
		return r.what == "leases.coordination.k8s.io" && r.verb != "deletecollection"
	})

	allows, versions := documentedCeiling(t), regexp.MustCompile(`"resourceVersion":"\d+"|host-0[13]`)
	door, plain := podClient(t, hosts[0], urls[0], tokens["host-01"]), podClient(t, hosts[1], urls[1], tokens["host-03"])
	if a := podClient(t, hosts[0], urls[0], tokens["host-03"]).do("GET", "/api", "", ""); a.code != http.StatusUnauthorized {
		t.Errorf("the token of another host got %d", a.code)
	}
	for _, r := range all {
		a, b := door.do(r.method, r.path, "application/json", "{}"), plain.do(r.method, r.path, "application/json", "{}")
		if a.code != b.code || versions.ReplaceAllString(a.body, "") != versions.ReplaceAllString(b.body, "") || !slices.Equal(a.header["Warning"], b.header["Warning"]) {
			t.Errorf("%s %s: the door answers %d %.300s\nthe plain host %d %.300s", r.method, r.path, a.code, a.body, b.code, b.body)
		}
		refused := a.code == http.StatusForbidden && strings.Contains(a.status.Message, ceilingText)
		if refused == allows(r.verb, r.what) || !refused && !slices.Contains([]int{200, 201, 400, 404, 415, 422}, a.code) {
			t.Errorf("%s %s: docs/design/trust.md allows it: %v, the answer is %d %.300s", r.verb, r.what, allows(r.verb, r.what), a.code, a.body)
		}
	}
	for _, h := range hosts {
		if writes := h.Backend.Writes(); len(writes) > 0 {
			t.Errorf("a pod wrote %+v", writes)
		}
	}
}

func TestTokenRequests(t *testing.T) {
	log := &auditLog{}
	h := apitest.Start(t, new(podTokens).configure, log.configure)
	for _, name := range []string{"default/own", "default/foreign", "default/login", "other/own"} {
		namespace, short, _ := strings.Cut(name, "/")
		h.Cache.Set(apitest.Secrets, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: short}, Data: map[string][]byte{"k": []byte("abc")}})
	}
	h.Cache.Set(apitest.ConfigMaps, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "kube-root-ca.crt"}})
	h.Cache.Set(apitest.Pods, podOn("host-01", "web-1"))
	h.Backend.OnLogs = func(_ context.Context, _ *corev1.Pod, _ *corev1.PodLogOptions, w io.Writer) error {
		_, err := io.WriteString(w, "hello")
		return err
	}
	url := h.ServePods(t)
	c := podClient(t, h, url, "pod-1")
	const tokenReviews, accessReviews = "/apis/authentication.k8s.io/v1/tokenreviews", "/apis/authorization.k8s.io/v1/subjectaccessreviews"
	review := func(attributes string) string { return `{"spec":{"user":"` + shipperUser + `",` + attributes + `}}` }
	for _, tt := range []struct {
		role, method, path, body string
		code                     int
		want                     string
	}{
		{"absent", "GET", "/apis", "", 200, "apps"},
		{"absent", "GET", "/apis/storage.k8s.io/v1/csinodes", "", 404, ""},
		{"view", "GET", "/apis/discovery.k8s.io/v1/endpointslices", "", 200, "EndpointSliceList"},
		{"absent", "POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", "{}", 201, `"groups":["system:serviceaccounts","system:serviceaccounts:default","system:authenticated"]`},
		{"absent", "GET", "/api/v1/pods", "", 403, `the rule {apiGroups: [""], resources: ["pods"], verbs: ["list"]}; ClusterRoleBinding "shipper" refers to ClusterRole "absent"`},
		{"view", "GET", "/api/v1/pods", "", 200, "web-1"},
		{"view", "GET", inDefault + "/pods/web-1/log", "", 200, "hello"},
		{"view", "GET", inDefault + "/configmaps/kube-root-ca.crt", "", 200, ""},
		{"view", "GET", inDefault + "/secrets/own", "", 403, `resources: ["secrets"]`},
		{"view", "POST", tokenReviews, "{}", 403, "tokenreviews"},
		{"cluster-admin", "GET", inDefault + "/secrets/own", "", 200, `"k":"YWJj"`},
		{"cluster-admin", "GET", inDefault + "/secrets?fieldSelector=metadata.name=own", "", 200, `"k":"YWJj"`},
		{"cluster-admin", "GET", inDefault + "/secrets/foreign", "", 403, ceilingText},
		{"cluster-admin", "GET", inDefault + "/secrets/login", "", 403, ceilingText},
		{"cluster-admin", "GET", inDefault + "/secrets?fieldSelector=metadata.name!=own", "", 200, `"items":[]`},
		{"cluster-admin", "GET", "/api/v1/watch/namespaces/default/secrets/own?timeoutSeconds=1", "", 200, `"k":"YWJj"`},
		{"cluster-admin", "GET", "/api/v1/watch/namespaces/default/secrets/foreign?fieldSelector=metadata.name=own", "", 403, ceilingText},
		{"view", "GET", "/api/v1/secrets", "", 403, `resources: ["secrets"]`},
		{"view", "GET", "/metrics", "", 403, "nonResourceURLs"},
		{"cluster-admin", "GET", "/metrics", "", 200, "# picketd"},
		{"absent", "GET", "/apis/storage.k8s.io/v1/storageclasses", "", 403, "storageclasses"},
		{"cluster-admin", "GET", "/apis/storage.k8s.io/v1/storageclasses", "", 200, `"items":[]`},
		{"cluster-admin", "GET", "/apis/autoscaling/v2/horizontalpodautoscalers", "", 200, `"items":[]`},
		{"cluster-admin", "GET", "/api/v1/secrets?fieldSelector=metadata.name=own", "", 403, ceilingText},
		{"cluster-admin", "GET", "/api/v1/namespaces/other/secrets/own", "", 403, ceilingText},
		{"system:auth-delegator", "POST", tokenReviews, `{"spec":{"token":"pod-2","audiences":["proxy"]}}`, 201, `"authenticated":true,"user":{"username":"` + shipperUser},
		{"system:auth-delegator", "POST", tokenReviews, `{"spec":{"token":"pod-2","audiences":["vault"]}}`, 201, "none of the audiences"},
		{"system:auth-delegator", "POST", tokenReviews, `{"spec":{"token":"x"},"status":{"authenticated":true}}`, 201, `"status":{"user":{},"error":"no pod has this token"}`},
		{"system:auth-delegator", "POST", accessReviews, review(`"nonResourceAttributes":{"verb":"get","path":"/metrics"}`), 201, `"allowed":false`},
		{"cluster-admin", "POST", accessReviews, review(`"nonResourceAttributes":{"verb":"get","path":"/metrics"}`), 201, `"allowed":true`},
		{"cluster-admin", "POST", accessReviews, review(`"resourceAttributes":{"verb":"get","resource":"nodes","subresource":"proxy"}`), 201, `"allowed":true`},
		{"cluster-admin", "POST", accessReviews, review(`"resourceAttributes":{"verb":"delete","resource":"pods"}`), 201, ceilingText},
		{"cluster-admin", "POST", accessReviews, review(`"resourceAttributes":{"verb":"*","group":"*","resource":"*"}`), 201, ceilingText},
		{"cluster-admin", "POST", accessReviews, review(`"resourceAttributes":{"verb":"create","group":"apps","resource":"deployments"}`), 201, ceilingText},
		{"cluster-admin", "POST", accessReviews, "{}", 422, "spec.user"},
	} {
		bindShipper(h, tt.role)
		if a := c.do(tt.method, tt.path, "application/json", tt.body); a.code != tt.code || !strings.Contains(a.body+a.status.Message, tt.want) {
			t.Errorf("%s %s %s with %s: %d %s", tt.method, tt.path, tt.body, tt.role, a.code, a.body)
		}
	}
	for _, request := range []string{
		"GET /api/v1/secrets", "GET /api/v1/secrets?limit=1", "GET /api/v1/watch/secrets?timeoutSeconds=1", "LIST " + inDefault + "/secrets/foreign",
	} {
		method, path, _ := strings.Cut(request, " ")
		a := c.do(method, path, "", "")
		if strings.Count(a.body, `"name"`) != 1 || !strings.Contains(a.body, `"name":"own","namespace":"default"`) || strings.Contains(a.body, "continue") ||
			len(a.header["Warning"]) != 1 {
			t.Errorf("%s must return only the pod's own Secret, with a warning: %s", request, a.body)
		}
	}
	for _, header := range []string{"Impersonate-User", "X-Picket-User"} {
		if a := c.do("GET", "/api/v1/pods", "", "", header, "alice"); a.code != http.StatusForbidden {
			t.Errorf("with %s: %d", header, a.code)
		}
	}
	admin := newClient(t, h, "alice", apitest.Admins)
	admin.url = url
	for name, c := range map[string]*client{"a certificate": admin, "a wrong token": podClient(t, h, url, "x"), "a token at the users' port": podClient(t, h, h.URL, "pod-1")} {
		if a := c.do("GET", "/api", "", ""); a.code != http.StatusUnauthorized {
			t.Errorf("%s: %d", name, a.code)
		}
	}

	// Refusals cannot flood the audit log, nor hide the read of a Secret.
	loud := podClient(t, h, url, "pod-loud")
	for range 50 {
		loud.do("DELETE", inDefault+"/pods/"+strings.Repeat("x", 5000), "", "")
	}
	loud.do("GET", inDefault+"/secrets/own", "", "")
	lines := regexp.MustCompile(`.*"pod":"pod-loud".*`).FindAllString(log.String(), -1)
	if len(lines) != 11 || len(lines[0]) > 2000 || !strings.Contains(lines[10], `"name":"own"`) {
		t.Errorf("the audit log has %d lines: %.3000s", len(lines), strings.Join(lines, "\n"))
	}
}

func TestCanIAsServiceAccount(t *testing.T) {
	h := apitest.Start(t)
	bindShipper(h, "cluster-admin")
	h.Cache.Set(apitest.DaemonSets, &appsv1.DaemonSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "shipper"}, Spec: appsv1.DaemonSetSpec{Template: corev1.PodTemplateSpec{Spec: shipperSpec()}},
	})
	k := h.Kubectl(t, "alice", apitest.Admins)
	for _, args := range []string{"auth can-i list pods -A", "auth can-i get secret/own", "get ds"} { // kubectl would end this process on a "no"
		k.Run("", append(strings.Fields(args), "--as="+shipperUser)...)
	}
	if r := k.Try("", "delete", "ds", "shipper", "--as="+shipperUser); !strings.Contains(r.Err, ceilingText) {
		t.Errorf("delete: %+v", r)
	}
	list := strings.Join(strings.Fields(k.Run("", "auth", "can-i", "--list", "--as="+shipperUser)), " ")
	wantAll(t, list, " pods [] [] [get list watch]", " secrets [] [own] [get list watch]", "[/apis/*] [] [get]",
		" leases.coordination.k8s.io [] [] [create delete get list patch update watch]")
	if strings.Count(list, "delete") != 1 || strings.Contains(list, "secrets [] []") {
		t.Errorf("the list exceeds the ceiling: %s", list)
	}
}

func TestPodWatchesEnd(t *testing.T) {
	tokens := new(podTokens)
	h := apitest.Start(t, tokens.configure)
	bindShipper(h, "view")
	url := h.ServePods(t)
	const pods = "/api/v1/pods?watch=true"
	first, second := podClient(t, h, url, "pod-1").watch(pods), podClient(t, h, url, "pod-2").watch(pods)
	tokens.gone.Store("pod-1", true)
	if e := first.next(); e.Type != "ERROR" || first.next().Type != "" {
		t.Errorf("a deleted pod got %+v", e)
	}
	h.Cache.Set(apitest.Pods, podOn("host-01", "web-1"))
	if e := second.next(); e.Type != "ADDED" {
		t.Errorf("the other pod got %+v", e)
	}
	h.Cache.Delete(rbacv1.Resource("clusterrolebindings"), "", "shipper")
	if e := second.next(); e.Type != "ERROR" || second.next().Type != "" {
		t.Errorf("without a binding the pod got %+v", e)
	}
}

func TestImpersonatedWatchEndsWithTheReachOfItsAccount(t *testing.T) {
	h := apitest.Start(t)
	bindShipper(h, "cluster-admin")
	h.Cache.Set(apitest.DaemonSets, &appsv1.DaemonSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "shipper"}, Spec: appsv1.DaemonSetSpec{Template: corev1.PodTemplateSpec{Spec: shipperSpec()}},
	})
	config := h.Config(t, "alice", apitest.Admins)
	config.Impersonate.UserName, config.Timeout = shipperUser, 20*time.Second
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		t.Fatal(err)
	}
	response, err := client.Get(h.URL + "/api/v1/namespaces/default/secrets?watch=true")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	h.Cache.Delete(apitest.DaemonSets, "default", "shipper")
	if text, err := io.ReadAll(response.Body); err != nil || !strings.Contains(string(text), "no pod of the account refers to own") {
		t.Errorf("%v: %s", err, text)
	}
}

// A pod that has used up its watches and connections takes nothing from another pod with the same account and address.
func TestPodShares(t *testing.T) {
	h := apitest.Start(t, new(podTokens).configure)
	bindShipper(h, "view")
	url := h.ServePods(t)
	const pods = "/api/v1/pods?watch=true&" + initial
	greedy := podClient(t, h, url, "pod-1")
	for range 64 {
		defer greedy.watch(pods).body.Close()
	}
	codes := []int{greedy.do("GET", pods, "", "").code}
	for range 80 {
		codes = append(codes, podClient(t, h, url, "pod-1").do("GET", "/api", "", "").code)
	}
	codes = append(codes, podClient(t, h, url, "pod-2").do("GET", pods, "", "").code)
	if got := fmt.Sprint(slices.Compact(slices.Clone(codes)), codes[79]); got != "[429 200 429 200] 200" {
		t.Errorf("the answers are %v", codes)
	}
}
