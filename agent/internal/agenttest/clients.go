package agenttest

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/pki"
)

// RawClient sends JSON to the first host of a fleet, as an admin.
type RawClient struct {
	T    *testing.T
	Host *FleetHost
	HTTP *http.Client
}

// RawAnswer is the response to a request of a RawClient.
type RawAnswer struct {
	Code     int
	Body     []byte
	Warnings []string
}

// NewRawClient returns a client of the first host, with the role admin.
func NewRawClient(t *testing.T, f *Fleet) RawClient {
	return RawClient{t, f.Hosts[0], f.Caller(pki.User{Name: "admin", Role: pki.Admin}).HTTP}
}

// Send makes a request. verb is an HTTP method or the type of a patch.
func (c RawClient) Send(verb, path string, body []byte) RawAnswer {
	c.T.Helper()
	method, media := verb, "application/json"
	if strings.Contains(verb, "/") {
		method, media = http.MethodPatch, verb
	}
	r, err := http.NewRequestWithContext(c.T.Context(), method, fmt.Sprintf("https://%s:9746%s", c.Host.Machine.Addr(), path), bytes.NewReader(body))
	if err != nil {
		c.T.Fatal(err)
	}
	r.Header.Set("Content-Type", media)
	res, err := c.HTTP.Do(r)
	if err != nil {
		c.T.Fatal(err)
	}
	defer res.Body.Close()
	a := RawAnswer{Code: res.StatusCode}
	a.Body, err = io.ReadAll(res.Body)
	if err != nil {
		c.T.Fatal(err)
	}
	headers, _ := utilnet.ParseWarningHeaders(res.Header.Values("Warning"))
	for _, h := range headers {
		a.Warnings = append(a.Warnings, h.Text)
	}
	return a
}

// Must is send for a request that has to succeed.
func (c RawClient) Must(verb, path string, body []byte) RawAnswer {
	c.T.Helper()
	a := c.Send(verb, path, body)
	if a.Code >= 300 {
		c.T.Fatalf("%s %s: %s\n%s", verb, path, a.Body, body)
	}
	return a
}

// ExpectWarnings asserts the fields about which a write warns. The body is YAML.
func (c RawClient) ExpectWarnings(verb, path, body string, fields ...string) {
	c.T.Helper()
	var got []string
	warnings := c.Must(verb, path, JSONOfYAML(c.T, body)).Warnings
	for _, w := range warnings {
		field, _, _ := strings.Cut(w, ": ")
		got = append(got, field)
	}
	if !slices.Equal(got, fields) {
		c.T.Errorf("%s %s %.200s: the warnings are %q, want them for %q", verb, path, body, warnings, fields)
	}
}

// JSONOfYAML converts a manifest to the body of a request.
func JSONOfYAML(t *testing.T, text string) []byte {
	t.Helper()
	body, err := yaml.YAMLToJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return body
}

const (
	ByMerge     = string(types.MergePatchType)
	ByStrategic = string(types.StrategicMergePatchType)
	ByJSONPatch = string(types.JSONPatchType)
	ByApply     = string(types.ApplyYAMLPatchType)
	ApplyQuery  = "?fieldManager=test&force=true"
)

// DecodeMap decodes a JSON object.
func DecodeMap(t *testing.T, text []byte) (object map[string]any) {
	t.Helper()
	if err := json.Unmarshal(text, &object); err != nil {
		t.Fatal(err)
	}
	return object
}

// EncodeMap is the inverse of DecodeMap.
func EncodeMap(object map[string]any) []byte {
	text, _ := json.Marshal(object) // it holds only decoded JSON
	return text
}

// WithClients is WithFleet with the API on all hosts.
func WithClients(t *testing.T, n int, f func(t *testing.T, f *Fleet)) {
	WithFleet(t, n, func(t *testing.T, fleet *Fleet) {
		for _, h := range fleet.Hosts {
			h.Kill()
			h.Boot()
		}
		fleet.Within(time.Minute, "all are ready", fleet.AllReady)
		f(t, fleet)
	})
}

// Client talks to one host as controllers do.
func (f *Fleet) Client(h *FleetHost, role pki.Role) *kubernetes.Clientset {
	f.T.Helper()
	c, err := kubernetes.NewForConfigAndClient(&rest.Config{Host: fmt.Sprintf("https://%s:9746", h.Machine.Addr()), QPS: -1}, f.Caller(pki.User{Name: "controller", Role: role}).HTTP)
	if err != nil {
		f.T.Fatal(err)
	}
	return c
}

// JSONMap is an object in a manifest.
type JSONMap = map[string]any

// ModelResource returns the resource of an object that is identified as Kind/name.
func ModelResource(id string) schema.GroupResource { return objects.Resources[path.Dir(id)] }

// leaseRole grants verbs on Leases to the pods of the DaemonSet web, and to an account that no DaemonSet uses.
func leaseRole(verbs string) string {
	return `
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: leases}
rules: [{apiGroups: [coordination.k8s.io], resources: [leases], verbs: [` + verbs + `]}]
`
}

const leaseBinding = `
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: leases}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: leases}
subjects: [{kind: ServiceAccount, namespace: default, name: default}, {kind: ServiceAccount, namespace: default, name: unused}]
`

// WithLeasePods runs f with doors, then two plain hosts, and a pod on each host.
func WithLeasePods(t *testing.T, doors int, verbs string, f func(t *testing.T, f *Fleet)) {
	WithFleet(t, 0, func(t *testing.T, fleet *Fleet) {
		for i := range doors + 2 {
			h := fleet.Prepare(fmt.Sprintf("host-%02d", i+1), i < doors)
			h.Config.PodAPI.Address = "10.87.0.1"
			fleet.Hosts = append(fleet.Hosts, h)
			h.Boot()
		}
		fleet.Within(time.Minute, "all are ready", fleet.AllReady)
		for _, text := range []string{leaseRole(verbs), leaseBinding, WebOf("busybox:1", "automountServiceAccountToken: false")} {
			fleet.Hosts[0].Apply(text)
		}
		n := int32(len(fleet.Hosts))
		fleet.Within(time.Minute, "the pods run", func() bool { return fleet.Everywhere(func(h *FleetHost) bool { return h.WebReady(n, n) }) })
		defer fleet.Net.Heal() // so that connections end
		f(t, fleet)
	})
}

// PodClient returns a client with the token of the host's pod.
func (h *FleetHost) PodClient() *kubernetes.Clientset {
	h.T.Helper()
	token, err := h.Loop.Defaults.Issuer.Token(h.OwnPod(), "")
	if err != nil {
		h.T.Fatal(err)
	}
	connections := &http.Transport{DialContext: h.Machine.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	config := &rest.Config{Host: fmt.Sprintf("https://%s:9749", h.Machine.Addr()), QPS: -1}
	client, err := kubernetes.NewForConfigAndClient(config, &http.Client{Transport: transport.NewBearerAuthRoundTripper(token, connections)})
	if err != nil {
		h.T.Fatal(err)
	}
	return client
}
