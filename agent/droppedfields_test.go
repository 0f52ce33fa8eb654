package agent

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster/pki"
)

// rawClient sends JSON to the first host of a fleet, as an admin.
type rawClient struct {
	t    *testing.T
	host *fleetHost
	http *http.Client
}

type rawAnswer struct {
	code     int
	body     []byte
	warnings []string
}

func newRawClient(t *testing.T, f *testFleet) rawClient {
	return rawClient{t, f.hosts[0], f.caller(pki.User{Name: "admin", Role: pki.Admin}).http}
}

// send makes a request. verb is an HTTP method or the type of a patch.
func (c rawClient) send(verb, path string, body []byte) rawAnswer {
	c.t.Helper()
	method, media := verb, "application/json"
	if strings.Contains(verb, "/") {
		method, media = http.MethodPatch, verb
	}
	r, err := http.NewRequestWithContext(c.t.Context(), method, fmt.Sprintf("https://%s:9746%s", c.host.machine.Addr(), path), bytes.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	r.Header.Set("Content-Type", media)
	res, err := c.http.Do(r)
	if err != nil {
		c.t.Fatal(err)
	}
	defer res.Body.Close()
	a := rawAnswer{code: res.StatusCode}
	if a.body, err = io.ReadAll(res.Body); err != nil {
		c.t.Fatal(err)
	}
	headers, _ := utilnet.ParseWarningHeaders(res.Header.Values("Warning"))
	for _, h := range headers {
		a.warnings = append(a.warnings, h.Text)
	}
	return a
}

// must is send for a request that has to succeed.
func (c rawClient) must(verb, path string, body []byte) rawAnswer {
	c.t.Helper()
	a := c.send(verb, path, body)
	if a.code >= 300 {
		c.t.Fatalf("%s %s: %s\n%s", verb, path, a.body, body)
	}
	return a
}

// expectWarnings asserts the fields about which a write warns. The body is YAML.
func (c rawClient) expectWarnings(verb, path, body string, fields ...string) {
	c.t.Helper()
	var got []string
	warnings := c.must(verb, path, jsonOfYAML(c.t, body)).warnings
	for _, w := range warnings {
		field, _, _ := strings.Cut(w, ": ")
		got = append(got, field)
	}
	if !slices.Equal(got, fields) {
		c.t.Errorf("%s %s %.200s: the warnings are %q, want them for %q", verb, path, body, warnings, fields)
	}
}

func jsonOfYAML(t *testing.T, text string) []byte {
	t.Helper()
	body, err := yaml.YAMLToJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return body
}

const (
	byMerge     = string(types.MergePatchType)
	byStrategic = string(types.StrategicMergePatchType)
	byJSONPatch = string(types.JSONPatchType)
	byApply     = string(types.ApplyYAMLPatchType)
	applyQuery  = "?fieldManager=test&force=true"
)

func TestDroppedFieldsOfANode(t *testing.T) {
	withClients(t, 1, func(t *testing.T, f *testFleet) {
		c := newRawClient(t, f)
		const node = "/api/v1/nodes/host-01"
		for _, path := range []string{node + "?dryRun=All", node} {
			c.expectWarnings(byMerge, path, `spec: {configSource: {configMap: {name: a, namespace: b}}}`, "spec.configSource")
			c.expectWarnings(byMerge, path, `metadata: {labels: {a: b}, finalizers: [a/b]}`, "metadata.finalizers")
			c.expectWarnings(byMerge, path, `metadata: {annotations: {picket.io/door: "no", a: b}}`, "metadata.annotations[picket.io/door]")
			c.expectWarnings(byStrategic, path, `status: {capacity: {example.com/gpu: "2"}}`, "status")
			c.expectWarnings(byJSONPatch, path, `[{op: add, path: /spec/externalID, value: a}]`, "spec.externalID")
			c.expectWarnings(byMerge, path, `spec: {taints: [{key: node.kubernetes.io/disk-pressure, effect: NoSchedule}, {key: a, effect: NoSchedule}]}`,
				"spec.taints[0]")
			c.expectWarnings(byMerge, path, `spec: {providerID: "metal://rack-1/7"}`)
		}
		c.expectWarnings(byMerge, node, `spec: {unschedulable: true}`)
		c.expectWarnings(byMerge, node, `spec: {unschedulable: null}`) // the request still has the cordon's taint
		c.expectWarnings(http.MethodPut, node, string(c.must(http.MethodGet, node, nil).body))
		c.host.kill()
		c.host.boot()
		if id := c.host.node().Spec.ProviderID; id != "metal://rack-1/7" {
			t.Errorf("after a restart the providerID is %q", id)
		}
	})
}

// What Kubernetes drops by convention gets no warning, and the same field gets one where a user has written it.
func TestConventionalDropsAreQuiet(t *testing.T) {
	withClients(t, 1, func(t *testing.T, f *testFleet) {
		c := newRawClient(t, f)
		const (
			sets, secrets = "/apis/apps/v1/namespaces/default/daemonsets", "/api/v1/namespaces/default/secrets"
			web           = sets + "/web"
			stale         = "status: {desiredNumberScheduled: 7}\n"
		)
		written := webOf("web:1", "resources: {limits: {cpu: 100100u}}\n      nodeSelector: {a: b}")
		exported := strings.Replace(written, "{name: web}", `{name: web, generation: 4, creationTimestamp: "2020-01-01T00:00:00Z"}`, 1) + stale
		c.expectWarnings(http.MethodPost, sets+"?dryRun=All", written+"status: {desiredNumberScheduled: 0}")
		c.expectWarnings(http.MethodPost, sets+"?dryRun=All", written+stale, "status")
		c.expectWarnings(http.MethodPost, sets, exported)
		c.expectWarnings(http.MethodPut, web, exported)
		c.expectWarnings(byApply, web+applyQuery, exported)
		c.expectWarnings(byApply, web+applyQuery, written+stale, "status")
		c.expectWarnings(byStrategic, web, fmt.Sprintf("metadata: {annotations: {kubectl.kubernetes.io/last-applied-configuration: %q}}\n%s",
			jsonOfYAML(t, exported), stale))
		c.expectWarnings(byStrategic, web, stale) // kubectl apply, repeated
		c.expectWarnings(byStrategic, web, "status: {desiredNumberScheduled: 8}", "status")
		c.expectWarnings(byStrategic, web, "spec: {template: {spec: {serviceAccountName: default}}}")
		c.expectWarnings(byStrategic, web, "spec: {template: {spec: {serviceAccount: other}}}", "spec.template.spec.serviceAccount")

		f.raise()
		c.expectWarnings(http.MethodPost, secrets, "{metadata: {name: a}, data: {a: YQ==}, stringData: {b: b}}")
		c.expectWarnings(byMerge, secrets+"/a", "stringData: {a: c}")
		c.expectWarnings(byMerge, secrets+"/a", "{data: {a: YQ==}, stringData: {a: d}}", "data[a]")
		c.expectWarnings(byMerge, secrets+"/a", "metadata: {finalizers: [a/b]}", "metadata.finalizers")

		c.must(http.MethodPost, "/apis/networking.k8s.io/v1/servicecidrs", jsonOfYAML(t, "{metadata: {name: a}, spec: {cidrs: [10.96.0.0/16]}}"))
		const services = "/api/v1/namespaces/default/services"
		service := c.must(http.MethodPost, services, jsonOfYAML(t, "{metadata: {name: a, labels: {service.kubernetes.io/service-proxy-name: a}}, "+
			"spec: {selector: {app: a}, ports: [{port: 80}]}}")).body
		c.must(http.MethodDelete, services+"/a", nil)
		restored := decodeMap(t, service) // it has picketd's annotation about its address
		delete(restored["metadata"].(map[string]any), "resourceVersion")
		c.expectWarnings(http.MethodPost, services, string(encodeMap(restored)))

		const namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: a}, spec: {finalizers: [kubernetes]}, status: {phase: Active}}"
		c.expectWarnings(http.MethodPost, "/api/v1/namespaces", namespace)
		c.expectWarnings(byMerge, "/api/v1/namespaces/a", "spec: {finalizers: [kubernetes, a/b]}", "spec.finalizers")
		for text, want := range map[string]int{exported: 0, namespace: 0, written + stale: 1} {
			if file, err := manifest.Decode("a.yaml", []byte(text)); err != nil || len(file.Warnings) != want {
				t.Errorf("%s\nhas the warnings %v, want %d; error: %v", text, file.Warnings, want, err)
			}
		}
	})
}

// kubectl apply cannot add 53/UDP to 53/TCP, also in Kubernetes.
func TestPortsThatApplyMergesAreReported(t *testing.T) {
	withClients(t, 1, func(t *testing.T, f *testFleet) {
		c := newRawClient(t, f)
		const sets = "/apis/apps/v1/namespaces/default/daemonsets"
		withPorts := func(ports string) []byte { // as kubectl apply sends it
			text := strings.Replace(webOf("web:1", ""), "name: web, image", "ports: ["+ports+"], name: web, image", 1)
			body, _ := json.Marshal(c.host.objects(text)[0])
			return body
		}
		last := withPorts("{containerPort: 53, protocol: TCP}")
		c.must(http.MethodPost, sets, last)
		apply := func(ports string, fields ...string) {
			t.Helper()
			meta, _ := strategicpatch.NewPatchMetaFromStruct(appsv1.DaemonSet{})
			next := withPorts(ports)
			patch, err := strategicpatch.CreateThreeWayMergePatch(last, next, c.must(http.MethodGet, sets+"/web", nil).body, meta, true)
			if err != nil {
				t.Fatal(err)
			}
			c.expectWarnings(byStrategic, sets+"/web", string(patch), fields...)
			last = next
		}
		apply("{containerPort: 80}, {containerPort: 53, protocol: TCP}")
		apply("{containerPort: 53, protocol: TCP}")
		apply("{containerPort: 53, protocol: TCP}, {containerPort: 53, protocol: UDP}", "spec.template.spec.containers[0].ports[1]")
	})
}

// A door passes on the warnings of the host that runs a pod.
func TestDroppedFieldsOfARemotePod(t *testing.T) {
	withClients(t, 2, func(t *testing.T, f *testFleet) {
		c := newRawClient(t, f)
		const pods = "/api/v1/namespaces/default/pods"
		c.expectWarnings(http.MethodPost, pods,
			"{metadata: {name: a}, spec: {nodeName: host-02, containers: [{name: a, image: 'web:1'}]}, status: {message: a}}", "status")
		c.expectWarnings(byMerge, pods+"/a", "{metadata: {labels: {a: b}}, status: {message: a}}", "status")
		pod := decodeMap(t, c.must(http.MethodGet, pods+"/a", nil).body)
		delete(pod["metadata"].(map[string]any), "resourceVersion")
		pod["status"] = map[string]any{"message": "of an earlier version"}
		c.expectWarnings(http.MethodPut, pods+"/a", string(encodeMap(pod)))
	})
}
