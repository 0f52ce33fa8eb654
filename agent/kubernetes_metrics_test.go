package agent

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// get returns what a host's metrics listener answers.
func (h *fleetHost) get(path string) string {
	h.t.Helper()
	answer := httptest.NewRecorder()
	h.agent().metricsHandler.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, path, nil))
	if answer.Code != http.StatusOK {
		h.t.Fatalf("%s of %s: %d %s", path, h.cfg.Node.Name, answer.Code, answer.Body)
	}
	return answer.Body.String()
}

// asKubernetes returns what Prometheus has of a fleet when it asks this host for the exporters of a Kubernetes cluster.
func (h *fleetHost) asKubernetes() (series []string) {
	h.t.Helper()
	var targets []struct {
		Targets []string
		Labels  map[string]string
	}
	if err := json.Unmarshal([]byte(h.get("/sd/kubernetes")), &targets); err != nil {
		h.t.Fatal(err)
	}
	for _, target := range targets {
		path := target.Labels["__metrics_path__"]
		delete(target.Labels, "__metrics_path__")
		var labels []string
		for _, name := range slices.Sorted(maps.Keys(target.Labels)) {
			labels = append(labels, name+`="`+target.Labels[name]+`"`)
		}
		address, _, _ := strings.Cut(target.Targets[0], ":")
		i := slices.IndexFunc(h.f.hosts, func(other *fleetHost) bool { return cmp.Or(other.cfg.address.ip, "10.0.0.1") == address })
		if h.f.hosts[i].end == nil {
			continue // it is down
		}
		for line := range strings.Lines(h.f.hosts[i].get(path)) {
			if !strings.HasPrefix(line, "#") {
				name, rest, found := strings.Cut(strings.TrimSpace(line), "{")
				if !found {
					name, rest, _ = strings.Cut(name, " ")
					rest = "} " + rest
				}
				series = append(series, name+"{"+strings.Join(labels, ",")+","+rest)
			}
		}
	}
	return series
}

// withScrapedFleet starts three hosts that can be told apart by their addresses, with a DaemonSet.
func withScrapedFleet(t *testing.T, test func(t *testing.T, f *testFleet)) {
	t.Helper()
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		for _, address := range []string{"10.0.0.2", "10.0.0.3"} {
			h := f.prepare("host-0"+address[len(address)-1:], true)
			h.cfg.address.ip = address
			f.hosts = append(f.hosts, h)
			h.boot()
		}
		f.within(time.Minute, "all hosts are ready everywhere", f.allReady)
		f.hosts[0].apply(strings.Replace(webOf("busybox", ""), "{name: web, ", "{name: web, resources: {requests: {cpu: 100m}, limits: {memory: 64Mi}}, ", 1))
		f.within(time.Minute, "web runs and is shown everywhere", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) })
		})
		test(t, f)
	})
}

// Alerts for Kubernetes compare series of one job without asking which host told them: each of them is there once.
func TestMetricsAsOfKubernetes(t *testing.T) {
	withScrapedFleet(t, func(t *testing.T, f *testFleet) {
		first, second, third := f.hosts[0], f.hosts[1], f.hosts[2]
		expect := func(series []string, n int, parts ...string) {
			t.Helper()
			found := slices.DeleteFunc(slices.Clone(series), func(s string) bool {
				return slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(s, part) })
			})
			if len(found) != n {
				t.Errorf("%d and not %d series have %q:\n%s", len(found), n, parts, strings.Join(found, "\n"))
			}
		}
		series := first.asKubernetes()
		expect(series, 1, "kube_daemonset_status_number_available{", `job="kube-state-metrics"`, "} 3")
		expect(series, 3, "kube_node_info{", `job="kube-state-metrics"`)
		expect(series, 3, "kube_node_status_allocatable{", `resource="cpu",unit="core"`)
		expect(series, 3, "kube_pod_info{", `job="kube-state-metrics"`)
		expect(series, 3, "kube_pod_container_resource_requests{", `resource="cpu"`, `unit="core"} 0.1`)
		expect(series, 3, "kube_pod_container_resource_limits{", `resource="memory"`, `unit="byte"} 6.7108864e+07`)
		expect(series, 1, "kube_namespace_status_phase{", `namespace="default",phase="Active"} 1`)
		expect(series, 3, "container_memory_working_set_bytes{", `job="cadvisor"`)
		expect(series, 3, "kubelet_running_pods{", `job="kubelet"`, "} 1")
		expect(series, 3, "resource_scrape_error{", "} 0")
		without := make([]string, len(series)) // their values
		for i, s := range series {
			without[i] = s[:strings.LastIndex(s, " ")]
		}
		slices.Sort(without)
		if all := len(without); len(slices.Compact(without)) != all {
			t.Error("some series are told twice")
		}

		const lost = corev1.ConditionUnknown
		third.kill()
		f.within(time.Minute, "it is missed", func() bool { return second.nodeReady("host-03") == lost && first.nodeReady("host-03") == lost })
		expect(first.asKubernetes(), 1, "kube_node_status_condition{", `condition="Ready"`, `node="host-03"`, `status="true"} 0`)
		first.kill()
		f.within(time.Minute, "it is missed, too", func() bool { return second.nodeReady("host-01") == lost })
		expect(second.asKubernetes(), 1, "kube_daemonset_status_desired_number_scheduled{", `instance="fleet"`)
	})
}
