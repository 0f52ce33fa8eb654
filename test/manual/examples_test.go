package manual

import (
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

var (
	// hostPathVolume matches the flow style and the block style, also within an annotation.
	hostPathVolume = regexp.MustCompile(`hostPath:[\s{]+path: ([^\s,}]+)(?:[,\s]+type: (\w+))?`)
	// harmlessPath matches what every host has, a daemon's own directory, and what a reboot removes.
	harmlessPath = regexp.MustCompile(`^(/|/var/log|/var/(lib|lib/picket-volumes|log)/[^/]+|/run/[^/]+)$`)
)

// A missing host path is created, unless its type says that it must exist. The package manager may need that path for something else.
func TestExamplesCreateOnlyTheirOwnPaths(t *testing.T) {
	walk(t, "configs/examples", []string{".yaml"}, func(name, text string) {
		volumes := hostPathVolume.FindAllStringSubmatch(text, -1)
		if len(volumes) != strings.Count(text, "hostPath:") {
			t.Errorf("%s: the test cannot read each hostPath", name)
		}
		for _, volume := range volumes {
			path, kind := volume[1], volume[2]
			isCreated := kind == "" || strings.HasSuffix(kind, "OrCreate")
			if isCreated && !harmlessPath.MatchString(path) {
				t.Errorf("%s creates %s on a host that lacks it", name, path)
			}
		}
	})
}

// Logstash cannot run in the tests, so this test keeps the values that Elastic's sources of 8.19 and 9 call for.
func TestLogstashExample(t *testing.T) {
	text, err := fs.ReadFile(repository, "configs/examples/monitoring/logstash.yaml")
	if err != nil {
		t.Fatal(err)
	}
	_, manifest, _ := strings.Cut(string(text), "\n---\n")
	var daemonSet appsv1.DaemonSet
	if err := yaml.UnmarshalStrict([]byte(manifest), &daemonSet); err != nil {
		t.Fatal(err)
	}
	container := daemonSet.Spec.Template.Spec.Containers[0]

	for _, want := range []corev1.EnvVar{
		{Name: "XPACK_MONITORING_ENABLED", Value: "false"}, // the image's logstash.yml names a server, which turns monitoring on
		{Name: "ALLOW_SUPERUSER", Value: "true"},           // the default is false since version 9
		{Name: "QUEUE_TYPE", Value: "persisted"},           // no grace period is long enough while the output is blocked
		{Name: "PATH_QUEUE", Value: "/queue"},
	} {
		if !slices.Contains(container.Env, want) {
			t.Errorf("the container lacks %s=%s", want.Name, want.Value)
		}
	}

	// The path / answers before the pipeline has been compiled.
	const pipeline = "/_node/pipelines/main"
	probe := container.ReadinessProbe
	if probe == nil || probe.HTTPGet == nil || probe.HTTPGet.Path != pipeline || probe.HTTPGet.Port.IntValue() != 9600 {
		t.Errorf("the readiness probe is %v, want %s on port 9600", probe, pipeline)
	}
}

// Without flow control, syslog-ng keeps 10,000 lines for a server that is down, and drops the rest.
func TestSyslogShippersHaveFlowControl(t *testing.T) {
	for _, name := range []string{"syslog-ng/log-shipper.yaml", "host/logs-syslog.yaml"} {
		text, err := fs.ReadFile(repository, "configs/examples/"+name)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(text), "flags(flow-control);") {
			t.Errorf("%s lacks flags(flow-control)", name)
		}
	}
}
