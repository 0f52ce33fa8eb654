package timing

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/internal/spec/protect"
)

var protectedFleet = protect.OfConfigMap(map[string]string{"protect": "true"})

func daemonSet(t *testing.T, annotations, spec string) *appsv1.DaemonSet {
	t.Helper()
	ds := &appsv1.DaemonSet{}
	if err := yaml.UnmarshalStrict([]byte("{metadata: {annotations: {"+annotations+"}}, spec: {"+spec+"}}"), ds); err != nil {
		t.Fatal(err)
	}
	return ds
}

func podWith(fields string) string {
	return "template: {spec: {containers: [{name: a, " + fields + "}]}}"
}

func TestLateProbes(t *testing.T) {
	const delay = "Probe: {initialDelaySeconds: 300}"
	const late = "liveness" + delay
	for _, c := range []struct{ name, annotations, spec, want string }{
		{"delay", "", podWith(late), "needs 5m20s to fail"},
		{"period", "", podWith("livenessProbe: {periodSeconds: 60}"), "at least 3m"},
		{"huge", "", podWith("livenessProbe: {periodSeconds: 2000000000, failureThreshold: 6}"), "to fail"},
		{"in time", "", podWith("livenessProbe: {initialDelaySeconds: 99}"), ""},
		{"only readiness and startup", "", podWith("readiness" + delay + ", startup" + delay), ""},
		{"late readiness", "", podWith(late + ", readiness" + delay), ""},
		{"late startup", "", podWith(late + ", startup" + delay), ""},
		{"another container is late", "", podWith(late + "}, {name: b, readiness" + delay), ""},
		{"minReadySeconds", "", "minReadySeconds: 240, " + podWith(late), ""},
		{"long soak", "picket.io/wave-soak: 6m", podWith(late), ""},
		{"hold", "picket.io/wave-soak: Hold", podWith(late), ""},
		{"no waves", `picket.io/protect: "false"`, podWith(late), ""},
		{"sidecar", "", "template: {spec: {initContainers: [{" + late + "}]}}", "initContainers[0].livenessProbe"},
		{"after a sidecar", "", "template: {spec: {initContainers: [{startup" + delay + "}], containers: [{" + late + "}]}}", "at least 6m"},
		{"override", "", "template: {spec: {containers: [{name: a}]}, metadata: {annotations: {picket.io/overrides: " +
			"'[{nodes: a=b, spec: {containers: [{name: a, " + late + "}]}}]'}}}", "override 1"},
	} {
		got := LateProbes(daemonSet(t, c.annotations, c.spec), protectedFleet)
		if len(got) != min(len(c.want), 1) || !strings.Contains(fmt.Sprint(got), c.want) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestCutGracePeriods(t *testing.T) {
	const override = "}, metadata: {annotations: {picket.io/overrides: '[{nodes: a=b, spec: {terminationGracePeriodSeconds: 45}}]'}"
	for fields, want := range map[string]string{
		"":                                  "",
		"terminationGracePeriodSeconds: 30": "",
		"terminationGracePeriodSeconds: 31": "31s is cut to 30s",
		"terminationGracePeriodSeconds: 9223372036854775807":                            "is cut to 30s",
		"priorityClassName: high":                                                       "",
		"priorityClassName: system-node-critical":                                       "30s is cut to 10s",
		"priorityClassName: system-node-critical, terminationGracePeriodSeconds: 10":    "",
		"priorityClassName: system-cluster-critical, terminationGracePeriodSeconds: 13": "Without its priorityClassName, the pod gets up to 30s",
		override: "override 1 the grace period of 45s",
	} {
		got := CutGracePeriods(daemonSet(t, "", "template: {spec: {containers: [{name: a}], "+fields+"}}"))
		if len(got) != min(len(want), 1) || !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("%s: %q, want %q", fields, got, want)
		}
	}
}

func TestOfUpdate(t *testing.T) {
	const turn = 30 * time.Second
	slowProbe := "minReadySeconds: 10, " + podWith("readinessProbe: {initialDelaySeconds: 20}")
	for _, c := range []struct {
		annotations, spec string
		hosts             []int
		measured          time.Duration
		want              string
	}{
		{"", "", []int{1, 1, 2}, turn, "about 5m (soak time 3m, pod replacements 4 x a measured 30s)"},
		{"", "", []int{1, 0, 2}, 700 * time.Millisecond, "about 2m2s (soak time 2m, pod replacements 3 x a measured 0.7s)"},
		{"", "", []int{1, 0, 0}, 12 * time.Minute, "about 14m ("},
		{"", "", []int{0, 0, 4}, turn, "about 4m ("},
		{"", "", []int{1, 0, 3}, 0, "more than 2m (no host has measured"},
		{"", "updateStrategy: {rollingUpdate: {maxUnavailable: 10%}}", []int{1, 10, 89}, turn, "replacements 11 x"},
		{"", "updateStrategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 2}}", []int{1, 0, 3}, turn, "replacements 3 x"},
		{"", slowProbe, []int{1, 0, 3}, time.Minute, "about 6m ("},
		{"", slowProbe, []int{1, 0, 3}, time.Second, "more than 4m ("}, // the manifest has added the delays
		{"picket.io/wave-soak: Hold", "", []int{1, 0, 3}, turn, "about 2m, plus the wait"},
		{"picket.io/wave-soak: 10s, picket.io/on-anomaly: Hold", "", []int{1, 0, 0}, turn, "about 1m30s ("},
		{"", "updateStrategy: {type: OnDelete}", []int{1, 0, 3}, turn, ""},
		{"", "", []int{0, 0, 0}, turn, ""},
	} {
		ds := daemonSet(t, c.annotations, c.spec)
		protect.Copy{Values: protectedFleet}.Store(&ds.ObjectMeta)
		if got, ok := OfUpdate(ds, c.hosts, c.measured); ok != (c.want != "") || !strings.Contains(got.String(), c.want) {
			t.Errorf("%+v: %s (%t)", c, got, ok)
		}
	}
}
