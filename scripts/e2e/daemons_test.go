//go:build realhost

package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

// monitoring runs node-exporter and Prometheus on every host. Prometheus has no address or credentials of the API in its configuration, and
// scrapes only its own host. It does not expand variables there, so sed fills in the host's name.
const monitoring = `
{apiVersion: v1, kind: Namespace, metadata: {name: monitoring}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: prometheus, namespace: monitoring}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules: [{apiGroups: [""], resources: [pods], verbs: [get, list, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: monitoring}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus, namespace: monitoring}
data:
  prometheus.yml: |
    global: {scrape_interval: 2s}
    scrape_configs:
    - job_name: pods
      kubernetes_sd_configs:
      - role: pod
        selectors: [{role: pod, field: spec.nodeName=THIS_HOST}]
      relabel_configs:
      - {action: keep, source_labels: [__meta_kubernetes_pod_container_port_name], regex: metrics}
      - {action: labelmap, regex: __meta_kubernetes_pod_label_(app|team)}
      - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
      - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
      - {source_labels: [__meta_kubernetes_pod_uid], target_label: uid}
      - {source_labels: [__meta_kubernetes_pod_node_name], target_label: node}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: prometheus, namespace: monitoring}
spec:
  selector: {matchLabels: {app: prometheus}}
  template:
    metadata: {labels: {app: prometheus}}
    spec:
      serviceAccountName: prometheus
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 65534, runAsGroup: 65534}
      volumes: [{name: config, configMap: {name: prometheus}}, {name: data, emptyDir: {}}]
      containers:
      - name: prometheus
        image: prometheus:1
        command: [sh, -ec]
        args:
        - |
          sed "s/THIS_HOST/$NODE/" /config/prometheus.yml >/data/prometheus.yml
          exec prometheus --config.file=/data/prometheus.yml --storage.tsdb.path=/data/tsdb
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        volumeMounts: [{name: config, mountPath: /config}, {name: data, mountPath: /data}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: node-exporter, namespace: default}
spec:
  selector: {matchLabels: {app: node-exporter}}
  template:
    metadata: {labels: {app: node-exporter, team: platform}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 1
      containers:
      - name: node-exporter
        image: node-exporter:1
        args: [--collector.disable-defaults, --collector.meminfo]
        ports: [{name: metrics, containerPort: 9100}]
`

// Prometheus discovers node-exporter through the API of its own host: on a door, on a plain host, and there also while the door is down.
func TestRealDaemonsDiscoverPods(t *testing.T) {
	prometheus := os.Getenv("PICKET_PROMETHEUS")
	if prometheus == "" {
		t.Skip("PICKET_PROMETHEUS must be the path of a Prometheus with Kubernetes service discovery: run make daemons-test")
	}
	f := newRealFleet(t, 2, 0, lab.Options{
		NoDoor: func(i int) bool { return i > 0 },
	})
	door, plain := f.Hosts[0], f.Hosts[1]
	exporter, err := runtimetest.NodeExporterImage()
	f.must(err)
	f.pushImage("node-exporter:1", exporter)
	f.pushImage("prometheus:1", runtimetest.Image{Files: map[string]runtimetest.File{
		"/bin/prometheus": {Content: []byte(readFile(t, prometheus)), Mode: 0o755},
	}})

	f.run(door, monitoring, "apply", "-f", "-")
	f.awaitScrape(door)
	old := f.awaitScrape(plain)

	f.must(door.Crash())
	for _, pod := range old {
		f.run(plain, "", "delete", "pod", "-n", pod.Namespace, pod.Name)
	}
	for i, pod := range f.awaitScrape(plain) {
		if pod.UID == old[i].UID {
			t.Errorf("pod %s was not replaced", pod.Name)
		}
	}
}

func (f *realFleet) pushImage(name string, image runtimetest.Image) {
	f.t.Helper()
	content, err := image.Build()
	f.must(err)
	f.must(f.Registry.Push(name, content))
}

// awaitScrape waits until the host's Prometheus has a series of that host's node-exporter, and of no other. It returns the pods of both.
func (f *realFleet) awaitScrape(h *lab.Host) []corev1.Pod {
	f.t.Helper()
	const metric = "node_memory_MemTotal_bytes"
	prometheus, exporter := f.awaitRunningPod(h, "prometheus"), f.awaitRunningPod(h, "node-exporter")
	want := map[string]string{
		"__name__": metric, "job": "pods", "instance": net.JoinHostPort(h.Address.String(), "9100"), "node": h.Name,
		"namespace": "default", "pod": exporter.Name, "uid": string(exporter.UID), "app": "node-exporter", "team": "platform",
	}
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: h.Dial}}
	defer client.CloseIdleConnections()
	var (
		text    []byte
		err     error
		scraped bool
	)
	defer func() {
		if !scraped {
			log, _ := f.picket(h, "", "logs", "-n", prometheus.Namespace, prometheus.Name)
			f.t.Logf("want one series with %v\nlast answer: %s, %v\nPrometheus' log:\n%s", want, text, err, tail(log, 20))
		}
	}()
	f.eventually("Prometheus scrapes node-exporter on "+h.Name, func() bool {
		var answer struct {
			Data struct {
				Result []struct{ Metric map[string]string }
			}
		}
		text, err = fetch(client, fmt.Sprintf("http://%s/api/v1/query?query=%s", net.JoinHostPort(prometheus.Status.PodIP, "9090"), metric))
		if err == nil {
			err = json.Unmarshal(text, &answer)
		}
		scraped = err == nil && len(answer.Data.Result) == 1 && maps.Equal(answer.Data.Result[0].Metric, want)
		return scraped
	})
	return []corev1.Pod{prometheus, exporter}
}

// awaitRunningPod waits until the host has exactly one pod with the label app, and that pod runs.
func (f *realFleet) awaitRunningPod(h *lab.Host, app string) corev1.Pod {
	f.t.Helper()
	var pods corev1.PodList
	f.eventually(app+" runs on "+h.Name, func() bool {
		pods = corev1.PodList{}
		out, err := f.picket(h, "", "get", "pods", "-A", "-l", "app="+app, "--field-selector", "spec.nodeName="+h.Name, "-o", "json")
		return err == nil && json.Unmarshal([]byte(out), &pods) == nil &&
			len(pods.Items) == 1 && pods.Items[0].Status.Phase == corev1.PodRunning && pods.Items[0].Status.PodIP != ""
	})
	return pods.Items[0]
}
