package metrics

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/picketd/picket/test/reference"
)

const metricsIntroduction = `# Metrics

This page lists the metrics that picketd serves on port 9747. To scrape them, see [Monitor a fleet with Prometheus](../metrics.md).
Each host reports its own view of the fleet. Counters start at 0 when picketd starts. The path /metrics also has the standard
metrics of a Go program, whose names begin with go\_ and process\_.

A metric that is marked "Fleet-wide" describes the whole fleet, and every host reports it. Aggregate it with max, not with sum.
`

func metricRow(name, kind string, labels []string, help string) string {
	return reference.Row(reference.Code(name), kind, reference.Code(slices.Sorted(slices.Values(labels))...), strings.Replace(help, fleetWide, " Fleet-wide.", 1))
}

func familyRows[T any](list ...family[T]) (rows string) {
	kinds := map[prometheus.ValueType]string{prometheus.GaugeValue: "gauge", prometheus.CounterValue: "counter"}
	for _, f := range list {
		rows += metricRow(f.name, kinds[f.kind], f.labels, f.help)
	}
	return rows
}

// gatheredRows returns the rows of the metrics that a host with one of everything serves on /metrics, by name.
func gatheredRows(t *testing.T) map[string]string {
	h := newTestHost()
	h.Fleet, h.Jobs = testFleetSnapshot(), testJobs()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(h.metrics(t)))
	if err != nil {
		t.Fatal(err)
	}
	rows := map[string]string{}
	for name, f := range families {
		var labels []string
		for _, l := range f.GetMetric()[0].GetLabel() {
			if label := l.GetName(); !strings.HasPrefix(label, "label_") { // these depend on the object
				labels = append(labels, label)
			}
		}
		rows[name] = metricRow(name, strings.ToLower(f.GetType().String()), labels, f.GetHelp())
	}
	return rows
}

func TestReferenceOfMetrics(t *testing.T) {
	rows, page := gatheredRows(t), metricsIntroduction
	take := func(prefix string) (text string) {
		for _, name := range slices.Sorted(maps.Keys(rows)) {
			if strings.HasPrefix(name, prefix) {
				text += rows[name]
				delete(rows, name)
			}
		}
		return text
	}
	rollouts, members, replication, gossip := take("picket_rollout_"), take("picket_cluster_"), take("picket_replication_"), take("picket_gossip_")
	jobs := take("kube_job_") + take("picket_job_") + take("picket_host_reboot")
	for _, section := range []struct{ title, paths, rows string }{
		{"This host", "`/metrics`", take("picket_")},
		{"Rollouts", "`/metrics`", rollouts},
		{"Fleet membership", "`/metrics`", members},
		{"Replication", "`/metrics`", replication},
		{"Gossip", "`/metrics`", gossip},
		{"DaemonSets", "`/metrics` and `/metrics/fleet`", take("kube_daemonset_")},
		{"Jobs and reboots", "`/metrics` and `/metrics/fleet`", jobs},
		{"Nodes", "`/metrics` for this host, and `/metrics/fleet` for all hosts", familyRows(nodeFamilies...)},
		{"Namespaces", "`/metrics/fleet`", familyRows(namespaceFamilies...)},
		{"Pods", "`/metrics` and `/metrics/state`, for the pods of this host", familyRows(podFamilies...)},
		{"Containers (cAdvisor)", "`/metrics/cadvisor`", familyRows(cadvisorFamilies...) + familyRows(interfaceFamilies...) + familyRows(machineFamilies...)},
		{"Resources (kubelet)", "`/metrics/resource`", familyRows(resourceFamilies...) + familyRows(podUsageFamilies...) + familyRows(kubeletFamilies...)},
	} {
		page += "\n## " + section.title + "\n\nServed on " + section.paths + ".\n\n" + reference.Table("Name", "Type", "Labels", "Description") + section.rows
	}
	for name, row := range rows {
		if !strings.Contains(page, row) {
			t.Errorf("%s belongs to no section of the page", name)
		}
	}
	reference.Check(t, "metrics.md", page)
}
