package store

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/util/strategicpatch"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/manifest"
)

func TestDroppedFieldsOfANode(t *testing.T) {
	agenttest.WithClients(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		c := agenttest.NewRawClient(t, f)
		const node = "/api/v1/nodes/host-01"
		for _, path := range []string{node + "?dryRun=All", node} {
			c.ExpectWarnings(agenttest.ByMerge, path, `spec: {configSource: {configMap: {name: a, namespace: b}}}`, "spec.configSource")
			c.ExpectWarnings(agenttest.ByMerge, path, `metadata: {labels: {a: b}, finalizers: [a/b]}`, "metadata.finalizers")
			c.ExpectWarnings(agenttest.ByMerge, path, `metadata: {annotations: {picket.io/door: "no", a: b}}`, "metadata.annotations[picket.io/door]")
			c.ExpectWarnings(agenttest.ByStrategic, path, `status: {capacity: {example.com/gpu: "2"}}`, "status")
			c.ExpectWarnings(agenttest.ByJSONPatch, path, `[{op: add, path: /spec/externalID, value: a}]`, "spec.externalID")
			c.ExpectWarnings(agenttest.ByMerge, path, `spec: {taints: [{key: node.kubernetes.io/disk-pressure, effect: NoSchedule}, {key: a, effect: NoSchedule}]}`,
				"spec.taints[0]")
			c.ExpectWarnings(agenttest.ByMerge, path, `spec: {providerID: "metal://rack-1/7"}`)
		}
		c.ExpectWarnings(agenttest.ByMerge, node, `spec: {unschedulable: true}`)
		c.ExpectWarnings(agenttest.ByMerge, node, `spec: {unschedulable: null}`) // the request still has the cordon's taint
		c.ExpectWarnings(http.MethodPut, node, string(c.Must(http.MethodGet, node, nil).Body))
		c.Host.Kill()
		c.Host.Boot()
		if id := c.Host.Node().Spec.ProviderID; id != "metal://rack-1/7" {
			t.Errorf("after a restart the providerID is %q", id)
		}
	})
}

// What Kubernetes drops by convention gets no warning, and the same field gets one where a user has written it.
func TestConventionalDropsAreQuiet(t *testing.T) {
	agenttest.WithClients(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		c := agenttest.NewRawClient(t, f)
		const (
			sets, secrets = "/apis/apps/v1/namespaces/default/daemonsets", "/api/v1/namespaces/default/secrets"
			web           = sets + "/web"
			stale         = "status: {desiredNumberScheduled: 7}\n"
		)
		written := agenttest.WebOf("web:1", "resources: {limits: {cpu: 100100u}}\n      nodeSelector: {a: b}")
		exported := strings.Replace(written, "{name: web}", `{name: web, generation: 4, creationTimestamp: "2020-01-01T00:00:00Z"}`, 1) + stale
		c.ExpectWarnings(http.MethodPost, sets+"?dryRun=All", written+"status: {desiredNumberScheduled: 0}")
		c.ExpectWarnings(http.MethodPost, sets+"?dryRun=All", written+stale, "status")
		c.ExpectWarnings(http.MethodPost, sets, exported)
		c.ExpectWarnings(http.MethodPut, web, exported)
		c.ExpectWarnings(agenttest.ByApply, web+agenttest.ApplyQuery, exported)
		c.ExpectWarnings(agenttest.ByApply, web+agenttest.ApplyQuery, written+stale, "status")
		c.ExpectWarnings(agenttest.ByStrategic, web, fmt.Sprintf("metadata: {annotations: {kubectl.kubernetes.io/last-applied-configuration: %q}}\n%s",
			agenttest.JSONOfYAML(t, exported), stale))
		c.ExpectWarnings(agenttest.ByStrategic, web, stale) // kubectl apply, repeated
		c.ExpectWarnings(agenttest.ByStrategic, web, "status: {desiredNumberScheduled: 8}", "status")
		c.ExpectWarnings(agenttest.ByStrategic, web, "spec: {template: {spec: {serviceAccountName: default}}}")
		c.ExpectWarnings(agenttest.ByStrategic, web, "spec: {template: {spec: {serviceAccount: other}}}", "spec.template.spec.serviceAccount")

		c.ExpectWarnings(http.MethodPost, secrets, "{metadata: {name: a}, data: {a: YQ==}, stringData: {b: b}}")
		c.ExpectWarnings(agenttest.ByMerge, secrets+"/a", "stringData: {a: c}")
		c.ExpectWarnings(agenttest.ByMerge, secrets+"/a", "{data: {a: YQ==}, stringData: {a: d}}", "data[a]")
		c.ExpectWarnings(agenttest.ByMerge, secrets+"/a", "metadata: {finalizers: [a/b]}", "metadata.finalizers")

		c.Must(http.MethodPost, "/apis/networking.k8s.io/v1/servicecidrs", agenttest.JSONOfYAML(t, "{metadata: {name: a}, spec: {cidrs: [10.96.0.0/16]}}"))
		const services = "/api/v1/namespaces/default/services"
		service := c.Must(http.MethodPost, services, agenttest.JSONOfYAML(t, "{metadata: {name: a, labels: {service.kubernetes.io/service-proxy-name: a}}, "+
			"spec: {selector: {app: a}, ports: [{port: 80}]}}")).Body
		c.Must(http.MethodDelete, services+"/a", nil)
		restored := agenttest.DecodeMap(t, service) // it has picketd's annotation about its address
		delete(restored["metadata"].(map[string]any), "resourceVersion")
		c.ExpectWarnings(http.MethodPost, services, string(agenttest.EncodeMap(restored)))

		const namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: a}, spec: {finalizers: [kubernetes]}, status: {phase: Active}}"
		c.ExpectWarnings(http.MethodPost, "/api/v1/namespaces", namespace)
		c.ExpectWarnings(agenttest.ByMerge, "/api/v1/namespaces/a", "spec: {finalizers: [kubernetes, a/b]}", "spec.finalizers")
		for text, want := range map[string]int{exported: 0, namespace: 0, written + stale: 1} {
			if file, err := manifest.Decode("a.yaml", []byte(text)); err != nil || len(file.Warnings) != want {
				t.Errorf("%s\nhas the warnings %v, want %d; error: %v", text, file.Warnings, want, err)
			}
		}
	})
}

// kubectl apply cannot add 53/UDP to 53/TCP, also in Kubernetes.
func TestPortsThatApplyMergesAreReported(t *testing.T) {
	agenttest.WithClients(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		c := agenttest.NewRawClient(t, f)
		const sets = "/apis/apps/v1/namespaces/default/daemonsets"
		withPorts := func(ports string) []byte { // as kubectl apply sends it
			text := strings.Replace(agenttest.WebOf("web:1", ""), "name: web, image", "ports: ["+ports+"], name: web, image", 1)
			body, _ := json.Marshal(c.Host.Objects(text)[0])
			return body
		}
		last := withPorts("{containerPort: 53, protocol: TCP}")
		c.Must(http.MethodPost, sets, last)
		apply := func(ports string, fields ...string) {
			t.Helper()
			meta, _ := strategicpatch.NewPatchMetaFromStruct(appsv1.DaemonSet{})
			next := withPorts(ports)
			patch, err := strategicpatch.CreateThreeWayMergePatch(last, next, c.Must(http.MethodGet, sets+"/web", nil).Body, meta, true)
			if err != nil {
				t.Fatal(err)
			}
			c.ExpectWarnings(agenttest.ByStrategic, sets+"/web", string(patch), fields...)
			last = next
		}
		apply("{containerPort: 80}, {containerPort: 53, protocol: TCP}")
		apply("{containerPort: 53, protocol: TCP}")
		apply("{containerPort: 53, protocol: TCP}, {containerPort: 53, protocol: UDP}", "spec.template.spec.containers[0].ports[1]")
	})
}

// A door passes on the warnings of the host that runs a pod.
func TestDroppedFieldsOfARemotePod(t *testing.T) {
	agenttest.WithClients(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		c := agenttest.NewRawClient(t, f)
		const pods = "/api/v1/namespaces/default/pods"
		c.ExpectWarnings(http.MethodPost, pods,
			"{metadata: {name: a}, spec: {nodeName: host-02, containers: [{name: a, image: 'web:1'}]}, status: {message: a}}", "status")
		c.ExpectWarnings(agenttest.ByMerge, pods+"/a", "{metadata: {labels: {a: b}}, status: {message: a}}", "status")
		pod := agenttest.DecodeMap(t, c.Must(http.MethodGet, pods+"/a", nil).Body)
		delete(pod["metadata"].(map[string]any), "resourceVersion")
		pod["status"] = map[string]any{"message": "of an earlier version"}
		c.ExpectWarnings(http.MethodPut, pods+"/a", string(agenttest.EncodeMap(pod)))
	})
}
