//go:build realhost

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

const netdataValues = `
image: {repository: netdata, tag: v1.37.1}
sd: {child: {enabled: false}} # Debian has no package of this sidecar
child:
  persistence: {enabled: false} # the lab's hosts share one file system
  readinessProbe: {periodSeconds: 10}
  # Netdata 1.37 cannot use the chart's mounts below /host on recent kernels, whose /proc has a file system ID.
  extraVolumes: [{name: cgroups, hostPath: {path: /sys/fs/cgroup}}]
  extraVolumeMounts: [{name: cgroups, mountPath: /sys/fs/cgroup, readOnly: true}]
`

// netdataCommand runs only the collector of cgroups, without Netdata Cloud. By default, Netdata would run only on an idle processor.
// The arguments select pods: all labs share the machine's cgroups, and Netdata would retry each foreign container in turn.
const netdataCommand = `mkdir -p /var/lib/netdata /var/cache/netdata /var/log/netdata /usr/share/netdata/web
ln -sf /dev/stderr /var/log/netdata/error.log
exec netdata -D -u root -W set2 cloud global enabled no -W set global 'process scheduling policy' keep \
	-W set plugin:cgroups 'search for cgroups in subpaths matching' "$* !*/pod* !*-pod* *" \
	$(printf -- '-W set plugins %s no ' proc diskspace tc idlejitter statsd timex)`

// podAPICurl refuses every server but the API for pods. Netdata has no setting that stops its requests to a cloud's metadata service.
const podAPICurl = `#!/bin/sh
case "$*" in *" https://$KUBERNETES_SERVICE_HOST:"*) exec /usr/libexec/curl "$@" ;; esac
exit 1
`

// Netdata runs from its chart with picket's values, and labels the metrics of a container with its pod.
func TestRealDaemonsNetdata(t *testing.T) {
	chart, root := providedChart(t, "netdata"), providedPath(t, "PICKET_NETDATA", "the directory that scripts/netdata prints")
	f, door, _ := newDaemonFleet(t)
	// The image omits the scripts that send telemetry and detect the cloud.
	files, err := runtimetest.Programs(root, "/usr/sbin/netdata", "/usr/sbin/netdatacli", "/usr/lib/netdata/plugins.d/cgroup-name.sh",
		"/etc/netdata/.opt-out-from-anonymous-statistics", "/usr/lib/netdata/conf.d/*.conf", "/bin/bash", "/usr/bin/curl", "/usr/bin/jq")
	f.Must(err)
	files["/usr/libexec/curl"], files["/usr/bin/curl"] = files["/usr/bin/curl"], runtimetest.File{Content: []byte(podAPICurl), Mode: 0o755}
	f.Run(door, talker, "apply", "-f", "-")
	command := []string{"sh", "-ec", netdataCommand, "sh"}
	for _, h := range f.Hosts {
		command = append(command, fmt.Sprintf("*pod%.8s*", f.awaitRunningPod(h, "talker").UID))
	}
	f.pushImage("netdata:v1.37.1", runtimetest.Image{Files: files, Config: v1.Config{Entrypoint: command}})
	f.installChart(chart, netdataValues, "--values=../../configs/charts/netdata.yaml")
	cluster := f.Run(door, "", "get", "namespace", "kube-system", "-o", "jsonpath={.metadata.uid}")
	for _, h := range f.Hosts {
		f.awaitNetdataChart(h, cluster)
	}
	f.awaitText(door, "successfully rolled out", "rollout", "status", "--watch=false", "-n", "monitoring", "ds/netdata-child")
	f.awaitHealthy(door, f.awaitRunningPod(door, "netdata"))
}

// awaitNetdataChart waits until the host's Netdata has a chart of the talker's memory, with the labels of the pod and the cluster.
func (f *realFleet) awaitNetdataChart(h *lab.Host, cluster string) {
	f.T.Helper()
	pod := f.awaitRunningPod(h, "talker")
	want := labels.SelectorFromSet(labels.Set{
		"k8s_cluster_id": cluster, "k8s_node_name": h.Name, "k8s_namespace": pod.Namespace, "k8s_controller_name": "talker",
		"k8s_pod_name": pod.Name, "k8s_pod_uid": string(pod.UID), "k8s_container_name": "talk",
	})
	name := strings.Join([]string{"cgroup_k8s_cntr", pod.Namespace, pod.Name, "talk.mem_usage"}, "_")
	client := &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{DialContext: h.Dial, DisableKeepAlives: true}}
	f.awaitDaemon(h, f.awaitRunningPod(h, "netdata"), func() error {
		text, err := fetch(client, "http://127.0.0.1:19999/api/v1/chart?chart="+name)
		if err != nil {
			return err
		}
		var chart struct {
			Labels labels.Set `json:"chart_labels"`
		}
		if json.Unmarshal(text, &chart) != nil || !want.Matches(chart.Labels) {
			return fmt.Errorf("want the labels %s, got %s", want, text)
		}
		return nil
	})
}
