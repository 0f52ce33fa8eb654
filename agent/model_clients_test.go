package agent

import (
	"bytes"
	"compress/gzip"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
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
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/prune"
)

// modelManagers are the field managers of the clients.
var modelManagers = map[axisValue]string{
	viaClientSide: "kubectl-client-side-apply", viaServerSide: "kubectl", viaHelm3: "helm", viaHelm4: "helm", viaSet: "kubectl-set",
}

// connect creates an admin's client for the door's API handler.
func (m *modelRun) connect() {
	h := m.door()
	h.loop.Cache.Observe(objects.ResourceDaemonSets, func(types.NamespacedName, api.Object) { m.wake() })
	b := h.backend()
	server, err := api.New(api.Options{Cache: h.loop.Cache, Backend: modelBackend{b, m}, NodeName: h.name, Levels: b})
	m.must(err)
	admin := &x509.Certificate{Subject: pkix.Name{CommonName: "ana", Organization: []string{"picket:admins"}}, NotAfter: time.Now().AddDate(1, 0, 0)}
	transport := server.Inside(&http.Request{TLS: &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{admin}}}})
	m.client, err = kubernetes.NewForConfig(&rest.Config{Host: "http://picket", Transport: transport, QPS: -1, UserAgent: "kubectl", WarningHandler: rest.NoWarnings{}})
	m.must(err)
}

func modelResource(id string) schema.GroupResource { return objects.Resources[path.Dir(id)] }

// stored returns the object "Kind/name" as the door serves it; nil if it does not exist.
func (m *modelRun) stored(id string) api.Object {
	o, _ := m.door().loop.Cache.Get(modelResource(id), "default", path.Base(id))
	return o
}

func (m *modelRun) encode(value any) []byte {
	text, err := json.Marshal(value)
	m.must(err)
	return text
}

// send makes a request that must succeed.
func (m *modelRun) send(client axisValue, method, id string, contentType types.PatchType, body []byte) {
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
		m.failf("Repairable: %s cannot %s %s: %v\n%s", client, method, id, err, body)
	}
}

// write sends the manifests as a client does. gap is the time before the last request, which in a change is for the DaemonSet.
func (m *modelRun) write(client axisValue, a modelApp, gap time.Duration) {
	m.logf("%s writes %v", client, a)
	var file strings.Builder
	for _, id := range a.uses() {
		m.written[id] = true
		file.WriteString("---\n" + string(m.encode(m.document(a, id, client))) + "\n")
	}
	switch client {
	case viaFile:
		m.putFile(file.String())
		return
	case viaHelm3, viaHelm4:
		m.beginRelease(client, file.String())
	}
	ids := a.uses()
	if secret := "Secret/" + a.secret.name; m.good == nil && client == viaServerSide { // kubectl follows the order of the user's files
		ids, gap = append(slices.DeleteFunc(ids, func(id string) bool { return id == secret }), secret), time.Second
	}
	for i, id := range ids {
		if i == len(ids)-1 {
			m.pass(gap)
		}
		doc := m.document(a, id, client)
		doc["metadata"] = m.document(a, id, m.owner)["metadata"]
		m.writeObject(client, id, doc)
	}
}

// beginRelease stores the record of a release, as Helm does before it writes the objects.
func (m *modelRun) beginRelease(client axisValue, manifests string) {
	m.endRelease("failed")
	m.releases++
	release := jsonMap{"name": "web", "version": m.releases, "manifest": manifests}
	if client == viaHelm4 {
		release["apply_method"] = "ssa"
	}
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, err := w.Write(m.encode(release))
	m.must(errors.Join(err, w.Close()))
	m.pending = fmt.Sprint("Secret/sh.helm.release.v1.web.v", m.releases)
	labels := jsonMap{"owner": "helm", "name": "web", "version": fmt.Sprint(m.releases), "status": "pending-upgrade"}
	m.send(client, http.MethodPost, m.pending, "application/json", m.encode(jsonMap{
		"apiVersion": "v1", "kind": "Secret", "type": "helm.sh/release.v1", "metadata": jsonMap{"name": path.Base(m.pending), "labels": labels},
		"data": jsonMap{"release": base64.StdEncoding.AppendEncode(nil, packed.Bytes())},
	}))
}

// deleteDroppedConfigMaps does not wait for the update, like Helm. Old pods and a rollback then depend on the snapshots.
func (m *modelRun) deleteDroppedConfigMaps(a modelApp) {
	for _, id := range m.deployed.uses() {
		if path.Dir(id) == "ConfigMap" && !slices.Contains(a.uses(), id) && m.stored(id) != nil {
			m.deleted = append(m.deleted, id)
			m.send(m.owner, http.MethodDelete, id, "", nil)
		}
	}
}

func (m *modelRun) endRelease(status string) {
	if m.pending != "" {
		m.patchMetadata(m.pending, jsonMap{"labels": jsonMap{"status": status}})
		m.pending = ""
	}
}

func (m *modelRun) writeObject(client axisValue, id string, doc jsonMap) {
	if client == viaClientSide {
		doc["metadata"].(jsonMap)["annotations"].(jsonMap)[corev1.LastAppliedConfigAnnotation] = string(m.encode(doc)) + "\n"
	}
	switch live := m.stored(id); {
	case client == viaServerSide || client == viaHelm4:
		m.send(client, http.MethodPatch, id, types.ApplyPatchType, m.encode(doc))
	case live == nil:
		m.send(client, http.MethodPost, id, "application/json", m.encode(doc))
	default:
		if patch := m.patchOf(client, id, live, doc); string(patch) != "{}" {
			m.send(client, http.MethodPatch, id, types.StrategicMergePatchType, patch)
		}
	}
}

// patchOf returns a client's strategic merge patch. kubectl apply compares with its annotation, Helm 3 with its last deployed release,
// and kubectl set and edit with the live object.
func (m *modelRun) patchOf(client axisValue, id string, live api.Object, doc jsonMap) []byte {
	original, modified := m.encode(doc), m.encode(doc)
	switch {
	case client == viaClientSide:
		original = []byte(live.GetAnnotations()[corev1.LastAppliedConfigAnnotation])
	case client == viaSet:
		original, modified = m.encode(live), m.encode(m.withContent(live, doc))
	case slices.Contains(m.deployed.uses(), id):
		original = m.encode(m.document(m.deployed, id, client))
	}
	meta, err := strategicpatch.NewPatchMetaFromStruct(live)
	m.must(err)
	patch, err := strategicpatch.CreateThreeWayMergePatch(original, modified, m.encode(live), meta, true)
	m.must(err)
	return patch
}

// withContent returns a copy of an object with the data or the pod of a manifest.
func (m *modelRun) withContent(live api.Object, doc jsonMap) api.Object {
	edited := live.DeepCopyObject().(api.Object)
	switch o := edited.(type) {
	case *corev1.ConfigMap:
		o.Data = nil
		m.must(json.Unmarshal(m.encode(doc["data"]), &o.Data))
	case *corev1.Secret:
		o.Data = nil
		m.must(json.Unmarshal(m.encode(doc["data"]), &o.Data))
	case *appsv1.DaemonSet:
		o.Spec.Template.Spec = corev1.PodSpec{}
		delete(o.Spec.Template.Annotations, "picket.io/overrides")
		m.must(json.Unmarshal(m.encode(doc["spec"]), &o.Spec))
		manifest.Default(o)
	}
	return edited
}

// putFile replaces the manifest file on all doors. An empty text removes it.
func (m *modelRun) putFile(text string) {
	for _, h := range m.machines {
		if h.loop.Fleet.SelfIsDoor() {
			h.set("web.yaml", text)
			m.scan(h)
		}
	}
}

func (m *modelRun) scan(h *modelHost) {
	m.during("the files are read", func() error { return h.a.directory.ScanNow(m.t.Context()) })
}

func (m *modelRun) prune() {
	m.await("nothing blocks prune", func() (done bool) {
		m.during("prune", func() error {
			result, err := m.door().a.pruner.Prune(m.t.Context(), prune.Request{User: "ana", AllowEmpty: true})
			m.logf("prune: %+v", result)
			done = err == nil && len(result.Blockers) == 0
			return err
		})
		if !done {
			m.pass(time.Second)
		}
		return done
	})
}

// dropOtherManagers completes a transfer to server-side apply. In Kubernetes too, a field that an earlier client also owns cannot be
// changed without force, and is not removed.
func (m *modelRun) dropOtherManagers(id string) {
	own := slices.DeleteFunc(slices.Clone(m.stored(id).GetManagedFields()), func(e metav1.ManagedFieldsEntry) bool {
		return e.Manager != modelManagers[m.owner] || e.Operation != metav1.ManagedFieldsOperationApply
	})
	m.patchMetadata(id, jsonMap{"managedFields": own})
}

func (m *modelRun) patchMetadata(id string, metadata jsonMap) {
	m.send(viaSet, http.MethodPatch, id, types.MergePatchType, m.encode(jsonMap{"metadata": metadata}))
}

func (m *modelRun) setPaused(paused bool) {
	m.logf("paused: %t", paused)
	var value any
	if m.paused = paused; paused {
		value = "true"
	}
	m.patchMetadata("DaemonSet/web", jsonMap{"annotations": jsonMap{"picket.io/paused": value}})
}

func (m *modelRun) newestRevision() string {
	all := core.ListCached[*appsv1.ControllerRevision](m.door().loop.Env, objects.ResourceRevisions)
	return slices.MaxFunc(all, func(a, b *appsv1.ControllerRevision) int { return int(a.Revision - b.Revision) }).Name
}

// undo runs kubectl's `rollout undo`, with --to-revision unless the revision's name is empty.
func (m *modelRun) undo(revision string) {
	var number int64
	if revision != "" {
		r, err := m.client.AppsV1().ControllerRevisions("default").Get(m.t.Context(), revision, metav1.GetOptions{})
		m.must(err)
		number = r.Revision
	}
	rollbacker, err := polymorphichelpers.RollbackerFor(schema.GroupKind{Group: "apps", Kind: "DaemonSet"}, m.client)
	m.must(err)
	result, err := rollbacker.Rollback(m.door().daemonSet("web"), nil, number, cmdutil.DryRunNone)
	m.must(err)
	m.logf("undo --to-revision=%d: %s", number, result)
}
