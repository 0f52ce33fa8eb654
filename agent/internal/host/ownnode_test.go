package host

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	k8sruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/plan/daemonset"
)

const (
	strategicPatch = "application/strategic-merge-patch+json"
	mergePatch     = "application/merge-patch+json"
	jsonPatch      = "application/json-patch+json"
	applyPatch     = "application/apply-patch+yaml"
	plainJSON      = "application/json"

	reporterNode   = "/api/v1/nodes/host-02"
	reporterStatus = reporterNode + "/status"
	reporterEvents = "/api/v1/namespaces/default/events"
)

// reporter is the pod of the DaemonSet web on a plain host, as a client of that host's API.
type reporter struct {
	*agenttest.FleetHost
	door     *agenttest.FleetHost
	warnings string // of the last response
}

// withReporter runs f with a door, and a plain host whose pod has a ClusterRole.
func withReporter(t *testing.T, role string, f func(t *testing.T, r *reporter)) {
	agenttest.WithFleet(t, 1, func(t *testing.T, fleet *agenttest.Fleet) {
		r := &reporter{door: fleet.Hosts[0], FleetHost: fleet.Prepare("host-02", false)}
		r.Config.PodAPI.Address = "10.87.0.1"
		fleet.Hosts = append(fleet.Hosts, r.FleetHost)
		r.Boot()
		fleet.Within(time.Minute, "all are ready", fleet.AllReady)
		binding := &rbacv1.ClusterRoleBinding{
			TypeMeta: metav1.TypeMeta{APIVersion: "rbac.authorization.k8s.io/v1", Kind: "ClusterRoleBinding"}, ObjectMeta: metav1.ObjectMeta{Name: "web"},
			RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: role}, Subjects: []rbacv1.Subject{{Kind: "ServiceAccount", Namespace: "default", Name: "default"}},
		}
		if _, err := r.door.Write(cache.Write{Resource: objects.Resources[binding.Kind], Name: "web", Object: binding, Create: true}); err != nil {
			t.Fatal(err)
		}
		r.door.Apply(agenttest.WebOf("busybox:1", "automountServiceAccountToken: false")) // the token's volume would be a real mount
		fleet.Within(time.Minute, "the pods run", func() bool { return r.WebReady(2, 2) })
		f(t, r)
	})
}

// send makes one request with the pod's token, and checks the status code and a part of the response.
func (r *reporter) send(method, path, contentType, body string, code int, want string) string {
	r.T.Helper()
	token, _ := r.Loop.Defaults.Issuer.Token(r.OwnPod(), "")
	request, _ := http.NewRequest(method, "https://"+r.Machine.Addr().String()+":9749"+path, strings.NewReader(body))
	request.Header = http.Header{"Authorization": {"Bearer " + token}, "Content-Type": {contentType}}
	transport := &http.Transport{DialContext: r.Machine.Dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	response, err := transport.RoundTrip(request)
	if err != nil {
		r.T.Fatal(err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	if r.warnings = strings.Join(response.Header["Warning"], "; "); response.StatusCode != code || !strings.Contains(string(text)+r.warnings, want) {
		r.T.Errorf("%s %s %.200s: want %d %s, got %d %s %s", method, path, body, code, want, response.StatusCode, text, r.warnings)
	}
	return string(text)
}

// daemonFields returns the conditions and annotations of host-02 that picketd does not report, as a host shows them.
func daemonFields(h *agenttest.FleetHost) string {
	var list []string
	node := h.Loop.NodeObject("host-02")
	for _, c := range node.Status.Conditions {
		if !nodes.IsReservedCondition(string(c.Type)) {
			list = append(list, fmt.Sprintf("%s=%s", c.Type, c.Status))
		}
	}
	for key, value := range node.Annotations {
		if !nodes.IsReservedAnnotation(key) {
			list = append(list, key+"="+value)
		}
	}
	slices.Sort(list)
	return strings.Join(list, " ")
}

func (r *reporter) wantEverywhere(want string) {
	r.T.Helper()
	r.After(10 * time.Second)
	for _, h := range r.Fleet.Up() {
		if got := daemonFields(h); got != want {
			r.T.Errorf("%s shows %q, want %q", h.Config.Node.Name, got, want)
		}
	}
}

// detectorPatch has the form of node-problem-detector's requests.
func detectorPatch(deadlock string) string {
	return fmt.Sprintf(`{"status":{"conditions":[`+
		`{"type":"KernelDeadlock","status":%q,"lastHeartbeatTime":%[2]q,"lastTransitionTime":%[2]q,"reason":"DockerHung","message":"task docker:7 blocked"},`+
		`{"type":"ReadonlyFilesystem","status":"False","lastHeartbeatTime":%[2]q,"lastTransitionTime":"2000-01-01T00:00:00Z","reason":"FilesystemIsNotReadOnly"}]}}`,
		deadlock, time.Now().UTC().Format(time.RFC3339))
}

func eventAbout(name, object string) string {
	return `{"kind":"Event","apiVersion":"v1","metadata":{"name":"` + name + `","namespace":"default"},"involvedObject":` + object +
		`,"reason":"TaskHung","message":"task docker:7 blocked","source":{"component":"kernel-monitor","host":"host-02"},"count":1,"type":"Warning"}`
}

// The requests are those of node-problem-detector 1.36.
func TestNodeProblemDetectorRequests(t *testing.T) {
	withReporter(t, "system:node-problem-detector", func(t *testing.T, r *reporter) {
		r.door.Kill()
		r.send("GET", reporterNode+"?resourceVersion=0", "", "", 200, "host-02")
		r.send("PATCH", reporterStatus, strategicPatch, detectorPatch("False"), 200, "KernelDeadlock")
		r.send("PATCH", reporterStatus, strategicPatch, detectorPatch("True"), 200, "KernelDeadlock=default/web,ReadonlyFilesystem=default/web")
		var event corev1.Event
		_ = json.Unmarshal([]byte(eventAbout("host-02.1", `{"kind":"Node","name":"host-02","apiVersion":"v1"}`)), &event)
		encoded, _ := k8sruntime.Encode(protobuf.NewSerializer(nil, nil), &event)
		r.send("POST", reporterEvents, k8sruntime.ContentTypeProtobuf, string(encoded), 201, `"uid":"host-02"`)
		r.send("PATCH", reporterEvents+"/host-02.1", strategicPatch, `{"count":2,"lastTimestamp":"2000-01-01T00:10:00Z","message":"task docker:7 blocked"}`, 200, `"count":2`)
		r.send("PATCH", reporterNode, mergePatch, `{"metadata":{"annotations":{"a":"b"}}}`, 403, "grants the rule")
		const raised = "KernelDeadlock=True ReadonlyFilesystem=False"
		r.door.Boot()
		r.Fleet.Within(time.Minute, "all are ready", r.Fleet.AllReady)
		r.wantEverywhere(raised)

		before, _ := r.Loop.Store.Get(nodes.Key("host-02"))
		for range 20 {
			r.After(time.Second)
			r.send("PATCH", reporterStatus, strategicPatch, detectorPatch("True"), 200, "")
		}
		if after, _ := r.Loop.Store.Get(nodes.Key("host-02")); after.Version != before.Version {
			t.Error("a heartbeat was sent to other hosts")
		}

		r.Kill()
		r.Boot()
		r.After(5 * time.Minute)
		r.wantEverywhere(raised)

		// The next pod confirms only one condition.
		if err := r.Delete(pods.Resource, "default", r.OwnPod().Name); err != nil {
			t.Fatal(err)
		}
		r.After(40 * time.Second)
		r.send("PATCH", reporterStatus, strategicPatch, strings.Replace(detectorPatch("True"), "ReadonlyFilesystem", "Other", 1), 200, "ReadonlyFilesystem")
		r.After(2 * time.Minute)
		r.wantEverywhere("KernelDeadlock=True Other=False")

		if err := r.door.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		r.After(2 * time.Minute)
		r.wantEverywhere("")
		if value, ok := r.door.Loop.NodeObject("host-02").Annotations[daemonset.AnnotationConditionReporters]; ok {
			t.Errorf("the reporters are still %q", value)
		}
	})
}

func TestWaysToWriteTheOwnNode(t *testing.T) {
	withReporter(t, "cluster-admin", func(t *testing.T, r *reporter) {
		const applied = `{apiVersion: v1, kind: Node, metadata: {name: host-02, annotations: {%s}}, status: {conditions: [%s]}}`
		for _, step := range []struct{ path, kind, body, warning, want string }{
			{reporterNode, strategicPatch, `{"metadata":{"annotations":{"a":"1"}}}`, "", "a=1"},
			{reporterNode, mergePatch, `{"status":{"conditions":[{"type":"A","status":"True"}]}}`, "nodes/status", "a=1"},
			{reporterStatus + "?dryRun=All", strategicPatch, `{"status":{"conditions":[{"type":"A","status":"True"}]}}`, "", "a=1"},
			{reporterStatus, mergePatch, `{"status":{"conditions":[{"type":"A","status":"True"}]}}`, "Ready]", "A=True a=1"},
			{reporterStatus, jsonPatch, `[{"op":"add","path":"/status/conditions/-","value":{"type":"B","status":"False"}},{"op":"remove","path":"/metadata/annotations/a"}]`, "", "A=True B=False"},
			{reporterStatus, strategicPatch, `{"status":{"conditions":[{"type":"A","$patch":"delete"}]}}`, "", "B=False"},
			{reporterStatus + "?fieldManager=m", applyPatch, fmt.Sprintf(applied, "c: x", `{type: C, status: "True"}, {type: D, status: "True"}`), "", "B=False C=True D=True c=x"},
			{reporterNode + "?fieldManager=m", applyPatch, fmt.Sprintf(applied, "d: x", ""), "", "B=False C=True D=True c=x d=x"},
			{reporterStatus + "?fieldManager=m", applyPatch, fmt.Sprintf(applied, "", `{type: D, status: "False"}`), "", "B=False D=False d=x"},
		} {
			if r.send("PATCH", step.path, step.kind, step.body, 200, step.warning); step.warning == "" && r.warnings != "" {
				t.Errorf("%s: %s", step.body, r.warnings)
			}
			r.wantEverywhere(step.want)
		}
		var node corev1.Node
		if err := json.Unmarshal([]byte(r.send("GET", reporterNode, "", "", 200, "")), &node); err != nil {
			t.Fatal(err)
		}
		node.Annotations["e"] = "x"
		node.Status.Conditions = append(node.Status.Conditions, corev1.NodeCondition{Type: "E", Status: "True", Message: strings.Repeat("x", 2000)})
		body, _ := json.Marshal(node)
		r.send("PUT", reporterStatus, plainJSON, string(body), 200, "truncated")
		r.send("PUT", reporterStatus, plainJSON, string(body), 409, "")
		r.wantEverywhere("B=False D=False E=True d=x e=x")

		// A user's write overrides one annotation, and does not take over the other.
		if err := r.door.ChangeNodeOf("host-02", func(n *corev1.Node) { n.Annotations["d"] = "user" }); err != nil {
			t.Fatal(err)
		}
		r.After(10 * time.Second)
		r.send("PATCH", reporterNode, mergePatch, `{"metadata":{"annotations":{"d":"y","e":"y"}}}`, 200, "d was not changed, because a user has set it")
		r.wantEverywhere("B=False D=False E=True d=user e=y")
		if err := r.door.ChangeNodeOf("host-02", func(n *corev1.Node) { delete(n.Annotations, "e") }); !apierrors.IsForbidden(err) {
			t.Errorf("a user removed a daemon's annotation: %v", err)
		}
	})
}

func TestRefusedWritesOfPods(t *testing.T) {
	withReporter(t, "cluster-admin", func(t *testing.T, r *reporter) {
		condition := func(kind, status string) string {
			return `{"status":{"conditions":[{"type":"` + kind + `","status":"` + status + `"}]}}`
		}
		annotation := func(key, value string) string { return `{"metadata":{"annotations":{"` + key + `":"` + value + `"}}}` }
		for _, tt := range []struct {
			body string
			code int
			want string
		}{
			{`{"metadata":{"labels":{"a":"b"}}}`, 403, "metadata.labels"},
			{`{"metadata":{"finalizers":["a"]}}`, 403, "other fields of metadata"},
			{`{"spec":{"unschedulable":true}}`, 403, "taints and cordon"},
			{`{"spec":{"taints":[{"key":"a","effect":"NoExecute"}]}}`, 403, "taints and cordon"},
			{`{"status":{"capacity":{"cpu":"999"}}}`, 403, "other fields of status"},
			{condition("Ready", "False"), 403, "picketd reports"},
			{condition("DiskPressure", "True"), 403, "picketd reports"},
			{condition("StorageFailed", "True"), 403, "picketd reports"},
			{condition("a,b", "True"), 422, "type"},
			{condition("A", "yes"), 422, "Unsupported value"},
			{annotation("picket.io/door", "true"), 403, "reserved"},
			{annotation(corev1.LastAppliedConfigAnnotation, "{}"), 403, "reserved"},
			{annotation("a b", ""), 422, "metadata.annotations"},
			{annotation("a", strings.Repeat("x", 17<<10)), 403, "are limited to 16384 bytes"},
		} {
			r.send("PATCH", reporterStatus, strategicPatch, tt.body, tt.code, tt.want)
		}
		r.send("PATCH", "/api/v1/nodes/host-01/status", strategicPatch, condition("A", "True"), 403, "its own host")
		r.wantEverywhere("")

		for i := range 10 {
			r.send("PATCH", reporterNode, mergePatch, annotation("a", fmt.Sprint(i)), 200, "")
		}
		r.send("PATCH", reporterNode, mergePatch, annotation("a", "late"), 429, "once every 30s")
		r.After(30 * time.Second)
		r.send("PATCH", reporterNode, mergePatch, annotation("a", "late"), 200, "")

		own := `{"kind":"Pod","namespace":"default","name":"` + r.OwnPod().Name + `"}`
		r.send("POST", reporterEvents, plainJSON, eventAbout("e", `{"kind":"Node","name":"host-01"}`), 403, "only about itself")
		r.send("POST", reporterEvents, plainJSON, eventAbout("e", `{"kind":"Pod","namespace":"default","name":"other"}`), 403, "only about itself")
		r.send("PATCH", reporterEvents+"/applied?fieldManager=m", applyPatch, eventAbout("applied", own), 201, string(r.OwnPod().UID))
		r.send("PATCH", reporterEvents+"/applied", mergePatch, `{"involvedObject":{"name":"other"}}`, 403, "only about itself")
		var ofUser corev1.Event
		_ = json.Unmarshal([]byte(eventAbout("user", own)), &ofUser)
		if _, err := r.Loop.Events.RecordFromClient(&ofUser); err != nil {
			t.Fatal(err)
		}
		r.send("PATCH", reporterEvents+"/user", mergePatch, `{"count":2}`, 403, "its own daemon")
		for i := range 110 {
			r.After(time.Second)
			r.send("POST", reporterEvents, plainJSON, eventAbout(fmt.Sprint("e", i), own), 201, "")
		}
		all := core.ListCached[*corev1.Event](r.Loop.Env, events.Resource)
		if n := len(r.EventsOf("TaskHung")); n != 101 || !slices.ContainsFunc(all, func(e *corev1.Event) bool { return e.Name == "user" }) {
			t.Errorf("there are %d events, want the user's and 100 of the pod", n)
		}
	})
}
