package models

import (
	"bytes"
	"compress/gzip"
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
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/prune"
)

// modelManagers are the field managers of the clients.
var modelManagers = map[axisValue]string{
	viaClientSide: "kubectl-client-side-apply", viaServerSide: "kubectl", viaHelm3: "helm", viaHelm4: "helm", viaSet: "kubectl-set",
}

// write sends the manifests as a client does. gap is the time before the last request, which in a change is for the DaemonSet.
func (m *modelRun) write(client axisValue, a modelApp, gap time.Duration) {
	m.Logf("%s writes %v", client, a)
	var file strings.Builder
	for _, id := range a.uses() {
		m.written[id] = true
		file.WriteString("---\n" + string(m.Encode(m.document(a, id, client))) + "\n")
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
	release := agenttest.JSONMap{"name": "web", "version": m.releases, "manifest": manifests}
	if client == viaHelm4 {
		release["apply_method"] = "ssa"
	}
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, err := w.Write(m.Encode(release))
	m.Must(errors.Join(err, w.Close()))
	m.pending = fmt.Sprint("Secret/sh.helm.release.v1.web.v", m.releases)
	labels := agenttest.JSONMap{"owner": "helm", "name": "web", "version": fmt.Sprint(m.releases), "status": "pending-upgrade"}
	send(m.ModelFleet, client, http.MethodPost, m.pending, "application/json", m.Encode(agenttest.JSONMap{
		"apiVersion": "v1", "kind": "Secret", "type": "helm.sh/release.v1", "metadata": agenttest.JSONMap{"name": path.Base(m.pending), "labels": labels},
		"data": agenttest.JSONMap{"release": base64.StdEncoding.AppendEncode(nil, packed.Bytes())},
	}))
}

// deleteDroppedConfigMaps does not wait for the update, like Helm. Old pods and a rollback then depend on the snapshots.
func (m *modelRun) deleteDroppedConfigMaps(a modelApp) {
	for _, id := range m.deployed.uses() {
		if path.Dir(id) == "ConfigMap" && !slices.Contains(a.uses(), id) && m.Stored(id) != nil {
			m.deleted = append(m.deleted, id)
			send(m.ModelFleet, m.owner, http.MethodDelete, id, "", nil)
		}
	}
}

func (m *modelRun) endRelease(status string) {
	if m.pending != "" {
		patchMetadata(m.ModelFleet, m.pending, agenttest.JSONMap{"labels": agenttest.JSONMap{"status": status}})
		m.pending = ""
	}
}

func (m *modelRun) writeObject(client axisValue, id string, doc agenttest.JSONMap) {
	if client == viaClientSide {
		doc["metadata"].(agenttest.JSONMap)["annotations"].(agenttest.JSONMap)[corev1.LastAppliedConfigAnnotation] = string(m.Encode(doc)) + "\n"
	}
	switch live := m.Stored(id); {
	case client == viaServerSide || client == viaHelm4:
		send(m.ModelFleet, client, http.MethodPatch, id, types.ApplyPatchType, m.Encode(doc))
	case live == nil:
		send(m.ModelFleet, client, http.MethodPost, id, "application/json", m.Encode(doc))
	default:
		if patch := m.patchOf(client, id, live, doc); string(patch) != "{}" {
			send(m.ModelFleet, client, http.MethodPatch, id, types.StrategicMergePatchType, patch)
		}
	}
}

// patchOf returns a client's strategic merge patch. kubectl apply compares with its annotation, Helm 3 with its last deployed release,
// and kubectl set and edit with the live object.
func (m *modelRun) patchOf(client axisValue, id string, live cache.Object, doc agenttest.JSONMap) []byte {
	original, modified := m.Encode(doc), m.Encode(doc)
	switch {
	case client == viaClientSide:
		original = []byte(live.GetAnnotations()[corev1.LastAppliedConfigAnnotation])
	case client == viaSet:
		original, modified = m.Encode(live), m.Encode(m.withContent(live, doc))
	case slices.Contains(m.deployed.uses(), id):
		original = m.Encode(m.document(m.deployed, id, client))
	}
	return m.ThreeWayPatch(live, original, modified)
}

// withContent returns a copy of an object with the data or the pod of a manifest.
func (m *modelRun) withContent(live cache.Object, doc agenttest.JSONMap) cache.Object {
	edited := live.DeepCopyObject().(cache.Object)
	switch o := edited.(type) {
	case *corev1.ConfigMap:
		o.Data = nil
		m.Must(json.Unmarshal(m.Encode(doc["data"]), &o.Data))
	case *corev1.Secret:
		o.Data = nil
		m.Must(json.Unmarshal(m.Encode(doc["data"]), &o.Data))
	case *appsv1.DaemonSet:
		o.Spec.Template.Spec = corev1.PodSpec{}
		delete(o.Spec.Template.Annotations, "picket.io/overrides")
		m.Must(json.Unmarshal(m.Encode(doc["spec"]), &o.Spec))
		manifest.Default(o)
	}
	return edited
}

// putFile replaces the manifest file on all doors. An empty text removes it.
func (m *modelRun) putFile(text string) {
	for _, h := range m.machines {
		if h.Loop.Fleet.SelfIsDoor() {
			h.Set("web.yaml", text)
			m.scan(h)
		}
	}
}

func (m *modelRun) scan(h *modelHost) {
	m.during("the files are read", func() error { return h.A.Directory.ScanNow(m.T.Context()) })
}

func (m *modelRun) prune() {
	m.await("nothing blocks prune", func() (done bool) {
		m.during("prune", func() error {
			result, err := m.door().A.Pruner.Prune(m.T.Context(), prune.Request{User: "ana", AllowEmpty: true})
			m.Logf("prune: %+v", result)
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
	own := slices.DeleteFunc(slices.Clone(m.Stored(id).GetManagedFields()), func(e metav1.ManagedFieldsEntry) bool {
		return e.Manager != modelManagers[m.owner] || e.Operation != metav1.ManagedFieldsOperationApply
	})
	patchMetadata(m.ModelFleet, id, agenttest.JSONMap{"managedFields": own})
}

func (m *modelRun) setPaused(paused bool) {
	m.Logf("paused: %t", paused)
	var value any
	if m.paused = paused; paused {
		value = "true"
	}
	patchMetadata(m.ModelFleet, "DaemonSet/web", agenttest.JSONMap{"annotations": agenttest.JSONMap{"picket.io/paused": value}})
}
