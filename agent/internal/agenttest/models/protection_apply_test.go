package models

import (
	"fmt"
	"net/http"
	"path"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
)

// apply writes a version in Helm's order, which deletes a renamed Secret last. It returns the error of the DaemonSet's write.
func (m *protectionRun) apply(v protectedVersion) error {
	m.Logf("apply %v", v)
	m.written = append(m.written, v.protectedPod)

	m.applySecret(m.ModelFleet, v)
	config := agenttest.JSONMap{"apiVersion": "v1", "data": agenttest.JSONMap{"value": v.config}}
	m.Must(applyObject(m.ModelFleet, m.writer, "ConfigMap/conf", agenttest.JSONMap{}, config))
	if err := m.applyDaemonSet(m.ModelFleet, v); err != nil {
		return err
	}

	for _, s := range m.Hosts[0].Loop.Cache.List(corev1.Resource("secrets"), "default", nil, nil) {
		if s.GetName() != v.secretName {
			send(m.ModelFleet, m.writer, http.MethodDelete, path.Join("Secret", s.GetName()), "", nil)
		}
	}
	return nil
}

func (m *protectionRun) applyDaemonSet(client *agenttest.ModelFleet, v protectedVersion) error {
	selector := agenttest.JSONMap{"key": "group", "operator": "In", "values": strings.Split(v.groups, "")}
	mounts := []agenttest.JSONMap{{"name": "conf", "mountPath": "/conf"}, {"name": "secret", "mountPath": "/secret"}}
	spec := agenttest.JSONMap{
		"affinity": agenttest.JSONMap{"nodeAffinity": agenttest.JSONMap{"requiredDuringSchedulingIgnoredDuringExecution": agenttest.JSONMap{
			"nodeSelectorTerms": []agenttest.JSONMap{{"matchExpressions": []agenttest.JSONMap{selector}}},
		}}},
		"containers": []agenttest.JSONMap{{"name": "web", "image": v.image, "volumeMounts": mounts}},
		"volumes":    []agenttest.JSONMap{{"name": "conf", "configMap": agenttest.JSONMap{"name": "conf"}}, m.secretVolume(v)},
	}
	if m.gracePeriod > 0 {
		spec["terminationGracePeriodSeconds"] = int(m.gracePeriod.Seconds())
	}

	labels := agenttest.JSONMap{"app": "web"}
	doc := agenttest.JSONMap{"apiVersion": "apps/v1", "spec": agenttest.JSONMap{
		"selector": agenttest.JSONMap{"matchLabels": labels},
		"template": agenttest.JSONMap{"metadata": agenttest.JSONMap{"labels": labels}, "spec": spec},
	}}
	return applyObject(client, m.writer, "DaemonSet/web", agenttest.JSONMap{}, doc)
}

// applySecret writes the Secret of a version. A pod sees its value in the file "value".
func (m *protectionRun) applySecret(client *agenttest.ModelFleet, v protectedVersion) {
	doc := agenttest.JSONMap{"apiVersion": "v1", "stringData": agenttest.JSONMap{"value": v.secret}}
	if m.secretKind == secretTLS {
		doc["type"] = "kubernetes.io/tls"
		doc["stringData"] = agenttest.JSONMap{"tls.crt": v.secret, "tls.key": "key"}
	}
	if m.secretLabel > 0 {
		doc["metadata"] = agenttest.JSONMap{"labels": agenttest.JSONMap{"release": fmt.Sprint(m.secretLabel)}}
	}

	m.Must(applyObject(client, m.writer, "Secret/"+v.secretName, agenttest.JSONMap{}, doc))
}

func (m *protectionRun) secretVolume(v protectedVersion) agenttest.JSONMap {
	source := agenttest.JSONMap{"secretName": v.secretName}
	switch m.secretKind {
	case secretOptional:
		source["optional"] = true
	case secretTLS:
		source["items"] = []agenttest.JSONMap{{"key": "tls.crt", "path": "value"}}
	}
	return agenttest.JSONMap{"name": "secret", "secret": source}
}
