//go:build realhost

package promtest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

// shipperCounters are the series of one output, with the names and labels that each shipper exposes. %s is the name of the output.
var shipperCounters = map[string]struct{ sent, errors string }{
	"Fluent Bit": {`fluentbit_output_proc_records_total{name="%s"`, `fluentbit_output_dropped_records_total{name="%s"`},
	"Fluentd":    {`fluentd_output_status_write_count{plugin_id="%s", type="http"`, `fluentd_output_status_num_errors{plugin_id="%s", type="http"`},
	"Vector": {
		`vector_component_sent_events_total{component_id="%s", component_kind="sink"`,
		`vector_component_errors_total{component_id="%s", error_type="request_failed"`,
	},
	"Alloy": {`loki_write_sent_entries_total{component_id="%s", host="loki"`, `loki_write_dropped_entries_total{component_id="%s", reason="ingester_error"`},
}

// shipperStories have a sample each minute. A second output works in all of them.
var shipperStories = []struct {
	name, sent, errors string
	minute             string
	want               int
}{
	{"it delivers", "0+10x10", "0x10", "2m", 1},
	{"it delivers, and has no series of errors", "0+10x10", "_x11", "2m", 1},
	{"it has sent nothing", "0x10", "0x10", "2m", 0},
	{"it has no series at all", "_x11", "_x11", "2m", 0},
	{"errors are in the first sample", "8x10", "8x10", "2m", 0},
	{"the series of errors begins later", "0+10x10", "_x2 3x8", "2m", 0},
	{"errors continue", "0+10x10", "0+1x10", "9m", 0},
	{"an error is long past", "0+10x10", "0 1x9", "9m", 1},
}

// The checks of docs/design/log-shippers.md pass only if the shipper's output for the backend delivers.
func TestChecksForOtherShippers(t *testing.T) {
	page, err := os.ReadFile("../../docs/design/log-shippers.md")
	if err != nil {
		t.Fatal(err)
	}
	template := regexp.MustCompile("```promql\n(.*)\n").FindStringSubmatch(string(page))[1]

	tests := RuleTests{RuleFiles: []string{}}
	for shipper, counters := range shipperCounters {
		row := regexp.MustCompile(`(?m)^\| ` + shipper + "[ ,].* \\| `(.+)` \\| `(.+)` \\|$").FindStringSubmatch(string(page))
		if row == nil {
			t.Fatalf("the page has no row for %s", shipper)
		}
		query := strings.NewReplacer("SENT", row[1], "ERRORS", row[2]).Replace(template)
		query = strings.NewReplacer("$(POD)", "canary", "OUTPUT", "backend").Replace(query)
		series := func(counter, output, values string) InputSeries {
			return InputSeries{strings.Replace(counter, "%s", output, 1) + `, pod="canary"}`, values}
		}

		for _, story := range shipperStories {
			tests.Tests = append(tests.Tests, RuleTest{
				Name:     shipper + ": " + story.name,
				Interval: "1m",
				InputSeries: []InputSeries{
					{`up{pod="canary"}`, "1x10"},
					series(counters.sent, "backend", story.sent),
					series(counters.errors, "backend", story.errors),
					series(counters.sent, "second", "0+10x10"),
				},
				Queries: []QueryTest{{Expr: query, EvalTime: story.minute, Samples: []map[string]any{{"labels": "{}", "value": story.want}}}},
			})
		}
	}

	text, err := yaml.Marshal(tests)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "tests.yml")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	Promtool(t, "test", "rules", file)
}
