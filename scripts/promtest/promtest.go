// Package promtest tests alerts and dashboards with Prometheus' promtool. scripts/test-packages.sh fetches it.
package promtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/runtime/runtimetest"
)

// Promtool runs Debian's promtool, which comes with its Prometheus.
func Promtool(t *testing.T, args ...string) {
	t.Helper()
	packages, err := runtimetest.DebianDir()
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(filepath.Join(packages, "usr/bin/promtool"), args...).CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// RuleTests is a file of promtool's unit tests.
type RuleTests struct {
	RuleFiles []string   `json:"rule_files"`
	Tests     []RuleTest `json:"tests"`
}

// RuleTest evaluates queries over a set of series.
type RuleTest struct {
	Name        string        `json:"name,omitempty"`
	Interval    string        `json:"interval"`
	InputSeries []InputSeries `json:"input_series"`
	Queries     []QueryTest   `json:"promql_expr_test"`
}

// InputSeries is a series with its values, in promtool's notation.
type InputSeries struct {
	Series string `json:"series"`
	Values string `json:"values"`
}

// QueryTest is a query with its expected result.
type QueryTest struct {
	Expr     string           `json:"expr"`
	EvalTime string           `json:"eval_time"`
	Samples  []map[string]any `json:"exp_samples"`
}

// ReadYAML decodes a YAML or JSON file.
func ReadYAML(t *testing.T, path string, into any) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err == nil {
		err = yaml.Unmarshal(text, into)
	}
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
}

// labelValues is Grafana's query for the values of a variable.
var labelValues = regexp.MustCompile(`^label_values\(([\w:]+)(?:{(.*)})?, (\w+)\)$`)

// Dashboard is what the tests need of Grafana's format.
type Dashboard struct {
	Panels     []panel
	Templating struct {
		List []struct{ Type, Query string }
	}
}

type panel struct {
	Title   string
	Targets []struct{ Expr string }
	Panels  []panel // of a row
}

// Queries returns the queries of the panels and variables, with values for the variables.
func (d Dashboard) Queries(variables ...string) (list []string) {
	add := func(panels []panel) {
		for _, p := range panels {
			for _, target := range p.Targets {
				list = append(list, target.Expr)
			}
		}
	}
	add(d.Panels)
	for _, row := range d.Panels {
		add(row.Panels)
	}
	for _, v := range d.Templating.List {
		if v.Type == "query" {
			list = append(list, labelValues.ReplaceAllString(v.Query, `$1{$3!="",$2}`))
		}
	}
	values := strings.NewReplacer(append(variables, "$__rate_interval", "5m")...)
	for i := range list {
		list[i] = values.Replace(list[i])
	}
	return list
}
