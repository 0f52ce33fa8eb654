package checkcmd

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/picketd/picket/internal/manifest"
)

func TestCheckNamesTheValuesOfAChart(t *testing.T) {
	const deployment = "---\n{apiVersion: apps/v1, kind: Deployment, metadata: {name: a}}"
	for _, c := range []struct{ label, data, more, want string }{
		{"helm.sh/chart: elastic-agent-9.6.0-SNAPSHOT", "", deployment, "elastic-agent.yaml"},
		{"chart: netdata-3.7.172", "", deployment, "netdata.yaml"},
		{"chart: netdata-3.7.172", "", "", ""},
		{"helm.sh/chart: unknown-1.0.0", "", deployment, ""},
		{"helm.sh/chart: tetragon-1.7.0", `enable-tracing-policy-crd: "true"`, "", "tetragon.yaml"},
		{"helm.sh/chart: tetragon-1.7.0", `enable-tracing-policy-crd: "false"`, "", ""},
		{"helm.sh/chart: fluentd-0.6.0", "", "", "fluentd.yaml"},
		{"helm.sh/chart: fluentd-0.6.0", "a: K8S_NODE_NAME", "", ""},
		{"helm.sh/chart: fluentd-0.6.0", "a: K8S_NODE_NAME", "---\n{apiVersion: v1, kind: Pod, metadata: {name: test}}", ""},
	} {
		text := fmt.Sprintf("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, labels: {%s}}\ndata: {%s}\n%s", c.label, c.data, c.more)
		report := newCheckReport([]manifest.CheckedFile{manifest.Check("stdin", []byte(text))})
		if got := regexp.MustCompile(`[\w-]+\.yaml`).FindString(fmt.Sprint(report.Files)); got != c.want || report.Errors > 0 {
			t.Errorf("%+v: %v", c, report.Files)
		}
	}
}
