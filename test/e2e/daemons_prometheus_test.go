//go:build realhost

package e2e

import (
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

// Prometheus discovers the example's node-exporter and the kubelet through the API of its own host: on a door, on a plain host, and there
// also while the door is down.
func TestRealDaemonsPrometheus(t *testing.T) {
	prometheus := daemonImage(t, "prometheus", "PICKET_PROMETHEUS", "run make prometheus-test")
	exporter, err := runtimetest.NodeExporterImage()
	if err != nil {
		t.Fatal(err)
	}
	f, door, plain := newDaemonFleet(t)
	f.pushImage("prometheus:1", prometheus)
	// The lab's hosts share this machine's /var/lib.
	example := strings.ReplaceAll(f.example("node-exporter.yaml", exporter), "/var/lib/node_exporter", f.Dir+"/textfile")
	f.Run(door, example, "apply", "-f", "-")
	manifest, roles := readFile(t, "testdata/daemons/prometheus.yaml"), []string{"endpoints"}
	if readsSlicesV1(t, os.Getenv("PICKET_PROMETHEUS")) {
		manifest, roles = strings.Replace(manifest, "#slices: ", "", 1), append(roles, "endpointslice")
	} else {
		t.Log("the role endpointslice is not tested: this Prometheus lacks discovery.k8s.io/v1")
	}
	f.Run(door, manifest, "apply", "-f", "-")
	f.awaitScrapes(door, roles)
	f.awaitScrapes(plain, roles)

	f.Must(door.Crash())
	f.replacePods(plain, "prometheus", "node-exporter")
	f.awaitScrapes(plain, roles)
}

// readsSlicesV1 reports whether a Prometheus is newer than conda-forge's 2.34, which requests only beta EndpointSlices. That build does not
// print its version, so its client-go decides.
func readsSlicesV1(t *testing.T, path string) bool {
	info, err := buildinfo.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(info.Deps, func(m *debug.Module) bool { return m.Path == "k8s.io/client-go" && m.Version >= "v0.23" })
}

// awaitScrapes waits until the host's Prometheus has the series of that host's node-exporter and kubelet, and of no other host except
// through /sd/daemons and the roles that discover the endpoints of Services.
func (f *realFleet) awaitScrapes(h *lab.Host, roles []string) {
	f.T.Helper()
	prometheus, exporter := f.awaitRunningPod(h, "prometheus"), f.awaitRunningPod(h, "node-exporter")
	target := fmt.Sprintf(`job="pods", instance="%s:9100", node=%q, namespace="kube-system", pod=%q, uid=%q, app="node-exporter"`,
		h.Address, h.Name, exporter.Name, exporter.UID)
	queries := []string{
		`count(up{job!~"daemons|service-.*"}) == 4`,
		`count(up{job="daemons"}) == 2`, // also of a host that is down
		fmt.Sprintf(`node_memory_MemTotal_bytes{job="daemons", instance=%q, os="linux", namespace="kube-system", daemonset="node-exporter", pod=%q} > 0`, h.Name, exporter.Name),
		`node_memory_MemTotal_bytes{` + target + `} > 0`,
		`sum(node_cpu_seconds_total{` + target + `}) > 0`,
		`node_filesystem_size_bytes{mountpoint="/", ` + target + `} > 0`,
	}
	for _, way := range []string{"address", "name", "proxy"} {
		queries = append(queries, fmt.Sprintf(`container_memory_working_set_bytes{job="kubelet-by-%s", instance=%q, pod=%q} > 0`, way, h.Name, prometheus.Name))
	}
	for _, role := range roles {
		job := `job="service-` + role + `", service="node-exporter"`
		queries = append(queries, `count(count by (node, instance) (up{`+job+`})) == 2`,
			fmt.Sprintf(`node_memory_MemTotal_bytes{%s, instance="%s:9100", node=%q, pod=%q, ready="true"} > 0`, job, h.Address, h.Name, exporter.Name))
	}
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: h.Dial}}
	defer client.CloseIdleConnections()
	api := "http://" + net.JoinHostPort(prometheus.Status.PodIP, "9090") + "/api/v1/"
	for _, query := range queries {
		f.awaitDaemon(h, prometheus, func() error {
			var answer struct{ Data struct{ Result []any } }
			text, err := fetch(client, api+"query?query="+url.QueryEscape(query))
			if err != nil || json.Unmarshal(text, &answer) == nil && len(answer.Data.Result) == 1 {
				return err
			}
			targets, _ := fetch(client, api+"targets?state=active")
			return fmt.Errorf("want one result of %s, got %s\nthe targets: %s", query, text, targets)
		})
	}
}
