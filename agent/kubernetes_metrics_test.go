package agent_test

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
)

// asKubernetes returns what Prometheus has of a fleet when it asks this host for the exporters of a Kubernetes cluster.
func asKubernetes(h *agenttest.FleetHost) (series []string) {
	h.T.Helper()
	var targets []struct {
		Targets []string
		Labels  map[string]string
	}
	if err := json.Unmarshal([]byte(h.Get("/sd/kubernetes")), &targets); err != nil {
		h.T.Fatal(err)
	}
	for _, target := range targets {
		path := target.Labels["__metrics_path__"]
		delete(target.Labels, "__metrics_path__")
		var labels []string
		for _, name := range slices.Sorted(maps.Keys(target.Labels)) {
			labels = append(labels, name+`="`+target.Labels[name]+`"`)
		}
		address, _, _ := strings.Cut(target.Targets[0], ":")
		i := slices.IndexFunc(h.Fleet.Hosts, func(other *agenttest.FleetHost) bool {
			return cmp.Or(other.Config.Address().IP, "10.0.0.1") == address
		})
		if h.Fleet.Hosts[i].End == nil {
			continue // it is down
		}
		for line := range strings.Lines(h.Fleet.Hosts[i].Get(path)) {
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
func withScrapedFleet(t *testing.T, test func(t *testing.T, f *agenttest.Fleet)) {
	t.Helper()
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		for _, address := range []string{"10.0.0.2", "10.0.0.3"} {
			h := f.Prepare("host-0"+address[len(address)-1:], true)
			h.Config.Address().IP = address
			f.Hosts = append(f.Hosts, h)
			h.Boot()
		}
		f.Within(time.Minute, "all hosts are ready everywhere", f.AllReady)
		f.Hosts[0].Apply(strings.Replace(agenttest.WebOf("busybox", ""), "{name: web, ", "{name: web, resources: {requests: {cpu: 100m}, limits: {memory: 64Mi}}, ", 1))
		f.Within(time.Minute, "web runs and is shown everywhere", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) })
		})
		test(t, f)
	})
}

// Alerts for Kubernetes compare series of one job without asking which host told them: each of them is there once.
func TestMetricsAsOfKubernetes(t *testing.T) {
	withScrapedFleet(t, func(t *testing.T, f *agenttest.Fleet) {
		first, second, third := f.Hosts[0], f.Hosts[1], f.Hosts[2]
		expect := func(series []string, n int, parts ...string) {
			t.Helper()
			found := slices.DeleteFunc(slices.Clone(series), func(s string) bool {
				return slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(s, part) })
			})
			if len(found) != n {
				t.Errorf("%d and not %d series have %q:\n%s", len(found), n, parts, strings.Join(found, "\n"))
			}
		}
		series := asKubernetes(first)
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
		third.Kill()
		f.Within(time.Minute, "it is missed", func() bool { return second.NodeReady("host-03") == lost && first.NodeReady("host-03") == lost })
		expect(asKubernetes(first), 1, "kube_node_status_condition{", `condition="Ready"`, `node="host-03"`, `status="true"} 0`)
		first.Kill()
		f.Within(time.Minute, "it is missed, too", func() bool { return second.NodeReady("host-01") == lost })
		expect(asKubernetes(second), 1, "kube_daemonset_status_desired_number_scheduled{", `instance="fleet"`)
	})
}
