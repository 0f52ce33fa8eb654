package models

import (
	"fmt"
	"net/http"
	"path"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
)

// send makes a request that must succeed.
func send(m *agenttest.ModelFleet, client axisValue, method, id string, contentType types.PatchType, body []byte) {
	if err := request(m, client, method, id, contentType, body); err != nil {
		failf(m, "Repairable: %v", err)
	}
}

func request(m *agenttest.ModelFleet, client axisValue, method, id string, contentType types.PatchType, body []byte) error {
	resource, prefix := agenttest.ModelResource(id), "/api/v1"
	if resource.Group != "" {
		prefix = "/apis/" + resource.Group + "/v1"
	}
	r := m.Client.CoreV1().RESTClient().Verb(method).AbsPath(prefix).Namespace("default").Resource(resource.Resource)
	if method != http.MethodPost {
		r.Name(path.Base(id))
	}
	if body != nil {
		r.Param("fieldManager", modelManagers[client]).SetHeader("Content-Type", string(contentType)).Body(body)
	}
	if err := r.Do(m.T.Context()).Error(); err != nil {
		return fmt.Errorf("%s cannot %s %s: %w\n%s", client, method, id, err, body)
	}
	return nil
}

// applyObject does what `apply` does with one object, on the client or on the server.
func applyObject(m *agenttest.ModelFleet, client axisValue, id string, annotations, doc agenttest.JSONMap) error {
	metadata := agenttest.JSONMap{"name": path.Base(id), "namespace": "default", "annotations": annotations}
	given, _ := doc["metadata"].(agenttest.JSONMap)
	if labels, ok := given["labels"]; ok {
		metadata["labels"] = labels
	}
	doc["kind"] = path.Dir(id)
	doc["metadata"] = metadata

	if client == viaServerSide {
		return request(m, client, http.MethodPatch, id, types.ApplyPatchType, m.Encode(doc))
	}
	annotations[corev1.LastAppliedConfigAnnotation] = string(m.Encode(doc)) + "\n"
	live := m.Stored(id)
	if live == nil {
		return request(m, client, http.MethodPost, id, "application/json", m.Encode(doc))
	}
	patch := m.ThreeWayPatch(live, []byte(live.GetAnnotations()[corev1.LastAppliedConfigAnnotation]), m.Encode(doc))
	if string(patch) == "{}" {
		return nil
	}
	return request(m, client, http.MethodPatch, id, types.StrategicMergePatchType, patch)
}

func patchMetadata(m *agenttest.ModelFleet, id string, metadata agenttest.JSONMap) {
	send(m, viaSet, http.MethodPatch, id, types.MergePatchType, m.Encode(agenttest.JSONMap{"metadata": metadata}))
}

func newestRevision(m *agenttest.ModelFleet) string {
	all := core.ListCached[*appsv1.ControllerRevision](m.Hosts[0].Loop.Env, objects.ResourceRevisions)
	return slices.MaxFunc(all, func(a, b *appsv1.ControllerRevision) int { return int(a.Revision - b.Revision) }).Name
}

// failf ends the sequence, and prints what the door reports.
func failf(m *agenttest.ModelFleet, format string, args ...any) {
	m.T.Helper()
	if door := m.Hosts[0]; door.End != nil && m.Stored("DaemonSet/web") != nil {
		why, _ := door.Backend().Why(m.T.Context(), agenttest.Web)
		m.Logf("why: %s", m.Encode(why))
		m.Logf("status: %s", m.Encode(door.FleetStatus().Problems))
	}
	m.T.Fatalf(format, args...)
}
