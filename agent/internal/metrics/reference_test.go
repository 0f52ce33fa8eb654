package metrics

import (
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/test/reference"
)

const metricsIntroduction = `# Metrics

This page lists the metrics that picketd serves on port 9747. To scrape them, see [Monitor a fleet with Prometheus](../metrics.md).
Each host reports its own view of the fleet. Counters start at 0 when picketd starts. The path /metrics also has the standard
metrics of a Go program, whose names begin with go\_ and process\_.

A metric that is marked "Fleet-wide" describes the whole fleet, and every host reports it. Aggregate it with max, not with sum.
`

type metricRow struct {
	name, kind, help string
	labels           []string
}

func newMetricRow(name, kind string, labels []string, help string) metricRow {
	return metricRow{name, kind, strings.Replace(help, fleetWide, " Fleet-wide.", 1), slices.Sorted(slices.Values(labels))}
}

func familyRows[T any](list []family[T]) (rows []metricRow) {
	kinds := map[prometheus.ValueType]string{prometheus.GaugeValue: "gauge", prometheus.CounterValue: "counter"}
	for _, f := range list {
		rows = append(rows, newMetricRow(f.name, kinds[f.kind], f.labels, f.help))
	}
	return rows
}

// metricTable returns a table of metrics. The labels that all of them have are listed once, above the table.
func metricTable(rows []metricRow) string {
	shared := slices.Clone(rows[0].labels)
	for _, r := range rows {
		shared = slices.DeleteFunc(shared, func(label string) bool { return !slices.Contains(r.labels, label) })
	}
	table := reference.Table("Name", "Type", "Labels", "Description")
	if len(rows) == 1 {
		shared = nil
	} else if len(shared) > 0 {
		table = "Labels of all these metrics: " + reference.Code(shared...) + ".\n\n" + reference.Table("Name", "Type", "Further labels", "Description")
	}
	for _, r := range rows {
		own := slices.DeleteFunc(slices.Clone(r.labels), func(label string) bool { return slices.Contains(shared, label) })
		table += reference.Row(reference.Code(r.name), r.kind, reference.Code(own...), r.help)
	}
	return table
}

// gatheredRows returns the rows of the metrics that a host with one of everything serves on /metrics, by name.
func gatheredRows(t *testing.T) map[string]metricRow {
	h := newTestHost()
	h.Fleet, h.Jobs = testFleetSnapshot(), testJobs()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(h.metrics(t)))
	if err != nil {
		t.Fatal(err)
	}
	rows := map[string]metricRow{}
	for name, f := range families {
		var labels []string
		for _, l := range f.GetMetric()[0].GetLabel() {
			if label := l.GetName(); !strings.HasPrefix(label, "label_") { // these depend on the object
				labels = append(labels, label)
			}
		}
		rows[name] = newMetricRow(name, strings.ToLower(f.GetType().String()), labels, f.GetHelp())
	}
	return rows
}

func TestReferenceOfMetrics(t *testing.T) {
	rows, page := gatheredRows(t), metricsIntroduction
	// Some of these have a series only in a rare state.
	for _, row := range slices.Concat(familyRows(waveFamilies), familyRows(jobFamilies), familyRows([]family[*appsv1.DaemonSet]{windowFamily, failureFamily})) {
		rows[row.name] = row
	}

	take := func(prefix string) (taken []metricRow) {
		for _, name := range slices.Sorted(maps.Keys(rows)) {
			if strings.HasPrefix(name, prefix) {
				taken = append(taken, rows[name])
				delete(rows, name)
			}
		}
		return taken
	}
	rollouts, members, replication, gossip := take("picket_rollout_"), take("picket_cluster_"), take("picket_replication_"), take("picket_gossip_")
	jobs, reboots := slices.Concat(take("kube_job_"), take("picket_job_")), take("picket_host_reboot")
	containers := slices.Concat(familyRows(cadvisorFamilies), familyRows(interfaceFamilies))
	resources := slices.Concat(familyRows(resourceFamilies), familyRows(podUsageFamilies), familyRows(kubeletFamilies))
	for _, section := range []struct {
		title, paths string
		rows         []metricRow
	}{
		{"This host", "`/metrics`", take("picket_")},
		{"Rollouts", "`/metrics`", rollouts},
		{"Fleet membership", "`/metrics`", members},
		{"Replication", "`/metrics`", replication},
		{"Gossip", "`/metrics`", gossip},
		{"DaemonSets", "`/metrics` and `/metrics/fleet`", take("kube_daemonset_")},
		{"Jobs", "`/metrics` and `/metrics/fleet`", jobs},
		{"Reboots", "`/metrics` and `/metrics/fleet`", reboots},
		{"Nodes", "`/metrics` for this host, and `/metrics/fleet` for all hosts", familyRows(nodeFamilies)},
		{"Namespaces", "`/metrics/fleet`", familyRows(namespaceFamilies)},
		{"Pods", "`/metrics` and `/metrics/state`, for the pods of this host", familyRows(podFamilies)},
		{"Containers (cAdvisor)", "`/metrics/cadvisor`", containers},
		{"Machine (cAdvisor)", "`/metrics/cadvisor`", familyRows(machineFamilies)},
		{"Resources (kubelet)", "`/metrics/resource`", resources},
	} {
		page += "\n## " + section.title + "\n\nServed on " + section.paths + ".\n\n" + metricTable(section.rows)
		for _, row := range section.rows {
			if reflect.DeepEqual(rows[row.name], row) {
				delete(rows, row.name)
			}
		}
	}
	for name := range rows {
		t.Errorf("%s belongs to no section of the page", name)
	}
	for _, name := range namesInSource(t) {
		if !strings.Contains(page, reference.Code(name)) {
			t.Errorf("%s is missing from the page", name)
		}
	}
	reference.Check(t, "metrics.md", page)
}

// namesInSource returns the names of metrics that the source of this package has as literals.
func namesInSource(t *testing.T) (names []string) {
	literal := regexp.MustCompile(`"((?:picket|kube|kubelet|container|machine|pod|node)_[a-z_]+)",\s+(?:"[A-Z]|\w+Help)`)
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range literal.FindAllStringSubmatch(string(source), -1) {
			names = append(names, match[1])
		}
	}
	if len(names) == 0 {
		t.Fatal("the source has no name of a metric")
	}
	return names
}
