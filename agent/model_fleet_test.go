package agent

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/polymorphichelpers"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/runtime/runtimetest"
)

// modelFleet is the fleet of a generated test, with a user's client for its first host.
type modelFleet struct {
	*testFleet
	registry runtimetest.Tags
	woken    chan struct{}
	began    time.Time
	client   kubernetes.Interface
	warnings int // how many the client has received
}

func newModelFleet(f *testFleet) *modelFleet {
	return &modelFleet{testFleet: f, woken: make(chan struct{}, 1), began: time.Now()}
}

func (m *modelFleet) logf(format string, args ...any) {
	fmt.Fprintf(m.t.Output(), "%8.3f %s\n", time.Since(m.began).Seconds(), fmt.Sprintf(format, args...))
}

func (m *modelFleet) must(err error) {
	if err != nil {
		m.t.Helper()
		m.t.Fatal(err)
	}
}

func (m *modelFleet) wake() {
	select {
	case m.woken <- struct{}{}:
	default:
	}
}

// connect creates an admin's client for the door's API handler.
func (m *modelFleet) connect(b api.Backend) {
	h := m.hosts[0]
	h.loop.Cache.Observe(objects.ResourceDaemonSets, func(types.NamespacedName, api.Object) { m.wake() })
	server, err := api.New(api.Options{Cache: h.loop.Cache, Backend: b, NodeName: h.cfg.Node.Name, Levels: h.backend()})
	m.must(err)
	admin := &x509.Certificate{Subject: pkix.Name{CommonName: "ana", Organization: []string{"picket:admins"}}, NotAfter: time.Now().AddDate(1, 0, 0)}
	transport := server.Inside(&http.Request{TLS: &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{admin}}}})
	m.client, err = kubernetes.NewForConfig(&rest.Config{Host: "http://picket", Transport: transport, QPS: -1, UserAgent: "kubectl", WarningHandler: m})
	m.must(err)
}

// HandleWarningHeader implements rest.WarningHandler.
func (m *modelFleet) HandleWarningHeader(_ int, _, text string) {
	m.logf("warning: %s", text)
	m.warnings++
}

// stored returns the object "Kind/name" as the door serves it; nil if it does not exist.
func (m *modelFleet) stored(id string) api.Object {
	o, _ := m.hosts[0].loop.Cache.Get(modelResource(id), "default", path.Base(id))
	return o
}

func (m *modelFleet) encode(value any) []byte {
	text, err := json.Marshal(value)
	m.must(err)
	return text
}

// send makes a request that must succeed.
func (m *modelFleet) send(client axisValue, method, id string, contentType types.PatchType, body []byte) {
	if err := m.request(client, method, id, contentType, body); err != nil {
		m.failf("Repairable: %v", err)
	}
}

func (m *modelFleet) request(client axisValue, method, id string, contentType types.PatchType, body []byte) error {
	resource, prefix := modelResource(id), "/api/v1"
	if resource.Group != "" {
		prefix = "/apis/" + resource.Group + "/v1"
	}
	r := m.client.CoreV1().RESTClient().Verb(method).AbsPath(prefix).Namespace("default").Resource(resource.Resource)
	if method != http.MethodPost {
		r.Name(path.Base(id))
	}
	if body != nil {
		r.Param("fieldManager", modelManagers[client]).SetHeader("Content-Type", string(contentType)).Body(body)
	}
	if err := r.Do(m.t.Context()).Error(); err != nil {
		return fmt.Errorf("%s cannot %s %s: %w\n%s", client, method, id, err, body)
	}
	return nil
}

// applyObject does what `apply` does with one object, on the client or on the server.
func (m *modelFleet) applyObject(client axisValue, id string, annotations, doc jsonMap) error {
	doc["kind"], doc["metadata"] = path.Dir(id), jsonMap{"name": path.Base(id), "namespace": "default", "annotations": annotations}
	if client == viaServerSide {
		return m.request(client, http.MethodPatch, id, types.ApplyPatchType, m.encode(doc))
	}
	annotations[corev1.LastAppliedConfigAnnotation] = string(m.encode(doc)) + "\n"
	live := m.stored(id)
	if live == nil {
		return m.request(client, http.MethodPost, id, "application/json", m.encode(doc))
	}
	patch := m.threeWayPatch(live, []byte(live.GetAnnotations()[corev1.LastAppliedConfigAnnotation]), m.encode(doc))
	if string(patch) == "{}" {
		return nil
	}
	return m.request(client, http.MethodPatch, id, types.StrategicMergePatchType, patch)
}

func (m *modelFleet) patchMetadata(id string, metadata jsonMap) {
	m.send(viaSet, http.MethodPatch, id, types.MergePatchType, m.encode(jsonMap{"metadata": metadata}))
}

func (m *modelFleet) newestRevision() string {
	all := core.ListCached[*appsv1.ControllerRevision](m.hosts[0].loop.Env, objects.ResourceRevisions)
	return slices.MaxFunc(all, func(a, b *appsv1.ControllerRevision) int { return int(a.Revision - b.Revision) }).Name
}

// undo runs kubectl's `rollout undo`, with --to-revision unless the revision's name is empty.
func (m *modelFleet) undo(revision string) {
	var number int64
	if revision != "" {
		r, err := m.client.AppsV1().ControllerRevisions("default").Get(m.t.Context(), revision, metav1.GetOptions{})
		m.must(err)
		number = r.Revision
	}
	rollbacker, err := polymorphichelpers.RollbackerFor(schema.GroupKind{Group: "apps", Kind: "DaemonSet"}, m.client)
	m.must(err)
	result, err := rollbacker.Rollback(m.hosts[0].daemonSet("web"), nil, number, cmdutil.DryRunNone)
	m.must(err)
	m.logf("undo --to-revision=%d: %s", number, result)
}

func (m *modelFleet) threeWayPatch(live api.Object, original, modified []byte) []byte {
	meta, err := strategicpatch.NewPatchMetaFromStruct(live)
	m.must(err)
	patch, err := strategicpatch.CreateThreeWayMergePatch(original, modified, m.encode(live), meta, true)
	m.must(err)
	return patch
}

// failf ends the sequence, and prints what the door reports.
func (m *modelFleet) failf(format string, args ...any) {
	m.t.Helper()
	if door := m.hosts[0]; door.end != nil && m.stored("DaemonSet/web") != nil {
		why, _ := door.backend().Why(m.t.Context(), web)
		m.logf("why: %s", m.encode(why))
		m.logf("status: %s", m.encode(door.fleetStatus().Problems))
	}
	m.t.Fatalf(format, args...)
}
