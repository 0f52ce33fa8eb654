package createcmd

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/internal/spec/dockerlike"
)

// convertService converts a service with further keys, and returns its DaemonSet.
func convertService(t *testing.T, keys string) (ds appsv1.DaemonSet, advice string, err error) {
	t.Helper()
	files := map[string]string{"compose.yaml": "services:\n  a:\n    image: i\n    " + keys, ".env": "SOAK=5m\nDB_PASS=pw", "env": "A=1"}
	manifests, advice, err := convertIn(t, files, "--from-compose=compose.yaml")
	if err != nil {
		return ds, advice, err
	}
	documents := strings.Split(manifests, "\n---\n")
	err = yaml.Unmarshal([]byte(documents[len(documents)-1]), &ds)
	return ds, advice, err
}

func TestAnnotationsGoWhereTheReferenceWantsThem(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/reference/annotations.md")
	if err != nil {
		t.Fatal(err)
	}
	settable, _, _ := strings.Cut(string(page), "These annotations control a [Job]")
	rows := regexp.MustCompile("(?m)^\\| `(picket.io/[a-z-]+)` \\| ([^|]+) \\|").FindAllStringSubmatch(settable, -1)
	if len(rows) < 20 {
		t.Fatalf("the reference has only these annotations: %q", rows)
	}
	values := []string{"true", "5", "Halt", "Hold", "Count", "Registry", "Kubernetes", "Mon 09:00-16:00 UTC", `up{node="$(NODE)"}`, "[{nodes: a=b, spec: {hostIPC: true}}]"}
	for _, row := range rows {
		key, isForPod := row[1], strings.Contains(row[2], "pod template")
		var ds appsv1.DaemonSet
		for _, value := range values {
			if ds, _, err = convertService(t, "annotations: ['"+key+"="+value+"']"); err == nil {
				break
			}
		}
		_, onDaemonSet := ds.Annotations[key]
		_, onPod := ds.Spec.Template.Annotations[key]
		if slices.Contains(dockerlike.Annotations, key) {
			if err == nil || !strings.Contains(err.Error(), "services.a.annotations: remove "+key) {
				t.Errorf("%s is not refused: %v", key, err)
			}
		} else if onPod != isForPod || onDaemonSet == isForPod {
			t.Errorf("%s is for the %s. On the DaemonSet: %t, on the pod: %t, error: %v", key, row[2], onDaemonSet, onPod, err)
		}
	}
}

func TestAnnotationsOfAService(t *testing.T) {
	const check = `up{node="$(NODE)",job=~"a$"} == bool 1`
	type pairs = map[string]string
	for _, c := range []struct {
		keys           string
		daemonSet, pod pairs
		advice         string
	}{
		{keys: "annotations: {picket.io/wave-check: '" + check + "'}", daemonSet: pairs{"picket.io/wave-check": check}},
		{keys: "annotations: {picket.io/wave-check: '" + strings.ReplaceAll(check, "$", "$$") + "'}", daemonSet: pairs{"picket.io/wave-check": check}},
		{
			keys:      "annotations: {picket.io/protect: true, picket.io/wave-soak: '${SOAK}', prometheus.io/port: 9100}",
			daemonSet: pairs{"picket.io/protect": "true", "picket.io/wave-soak": "5m"}, pod: pairs{"prometheus.io/port": "9100"},
		},
		{
			keys: "annotations: [picket.io/progress-deadline=60]\n    healthcheck: {test: x, start_period: 20m}", pod: pairs{"picket.io/healthcheck": "start-period=20m0s"},
			daemonSet: pairs{"picket.io/progress-deadline": "60"},
		},
		{
			keys:      "annotations: [picket.io/restart-on-config=false]\n    env_file: env",
			daemonSet: pairs{"picket.io/restart-on-config": "false"}, advice: "only after picket rollout restart ds/a",
		},
		{keys: "ulimits: {core: 0, nproc: 9, nofile: {soft: 1, hard: 2}}", pod: pairs{"picket.io/ulimits": "core=0,nofile=1:2,nproc=9"}},
		{keys: "deploy: {resources: {limits: {pids: 9}}}", pod: pairs{"picket.io/pids-limit": "9"}},
		{keys: "annotations: [a=b]\n    pids_limit: -1", pod: pairs{"a": "b"}},
		{keys: "annotations: [a=b]\n    devices: [/dev/kmsg]", pod: pairs{"a": "b", "picket.io/devices": "/dev/kmsg"}},
		{keys: "annotations: [a=/b]\n    labels: [a=/c]", pod: pairs{"a": "/b"}, advice: "a is also a label with another value"},
		{keys: "annotations: ['a=${DB_PASS}']", pod: pairs{"a": "pw"}, advice: "can read the value of DB_PASS"},
		{keys: "annotations: [picket.io/wave=a]", pod: pairs{"picket.io/wave": "a"}, advice: "did you mean picket.io/waves?"},
		{keys: "labels: [picket.io/on-failure=Rollback]", advice: "picket.io/on-failure has no effect as a label"},
		{keys: "labels: [prometheus.io/port=9100]", advice: "does not discover a without prometheus.io/scrape=true"},
		{keys: "deploy: {labels: [prometheus.io/scrape=true]}", advice: "deploy.labels: prometheus.io/scrape has no effect there"},
	} {
		ds, advice, err := convertService(t, c.keys)
		delete(ds.Spec.Template.Annotations, dockerlike.AnnotationDefaults)
		isPlaced := maps.Equal(ds.Annotations, c.daemonSet) && maps.Equal(ds.Spec.Template.Annotations, c.pod)
		if err != nil || !isPlaced || !strings.Contains(advice, c.advice) {
			t.Errorf("%s: %v\nDaemonSet: %v\npod: %v\n%s", c.keys, err, ds.Annotations, ds.Spec.Template.Annotations, advice)
		}
	}
	for keys, want := range map[string]string{
		`annotations: {picket.io/wave-check: 'up{node="${NODE}"}'}`: "selects one host with $(NODE)",
		"annotations: {picket.io/on-failure: Undo}":                 `"Rollback"`,
		"annotations: {'a b': c}":                                   `compose.yaml: services.a.annotations: rename "a b"`,
	} {
		if _, _, err := convertService(t, keys); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", keys, err, want)
		}
	}
}

func TestAnnotationFlag(t *testing.T) {
	manifests, _, err := convertIn(t, nil, "d", "--annotation", "picket.io/waves=a=b,c=d", "--annotation=prometheus.io/scrape=true", "i")
	got := compact(t, manifests)
	for _, want := range []string{"DaemonSet,metadata:{annotations:{picket.io/waves:a=b,c=d}", "template:{metadata:{annotations:{picket.io/runs-like:Docker,prometheus.io/scrape:true}"} {
		if err != nil || !strings.Contains(got, want) {
			t.Errorf("want %s: %v\n%s", want, err, got)
		}
	}
}

// Users select pods by these labels.
func TestPrometheusLabelsStayInTheirPlace(t *testing.T) {
	ds, _, err := convertService(t, "labels: {prometheus.io/scrape: 'true', prometheus.io/port: '9115', prometheus.io/path: /stats}")
	labels := map[string]string{"app": "a", "prometheus.io/scrape": "true", "prometheus.io/port": "9115"}
	annotations := map[string]string{"picket.io/runs-like": "Docker", "prometheus.io/path": "/stats"}
	got := ds.Spec.Template.ObjectMeta
	if err != nil || !maps.Equal(got.Labels, labels) || !maps.Equal(got.Annotations, annotations) {
		t.Errorf("%v\nlabels: %v\nannotations: %v", err, got.Labels, got.Annotations)
	}
}

// Passwords and private files are in a Secret. An override that expects them elsewhere must not silently have another effect.
func TestOverridesOfPasswordsAndFiles(t *testing.T) {
	for _, c := range []struct{ container, pod, wantError string }{
		{container: "env: [{name: API_TOKEN, $$patch: delete}]"},
		{container: "env: [{name: API_TOKEN, value: other}]"},
		{container: "envFrom: [{configMapRef: {name: db}}]"},
		{container: "env: null", wantError: "removes the variable PICKET_ARG_PASSWORD"},
		{container: "env: null, args: [run]"},
		{pod: "volumes: [{name: config, configMap: {name: db}}]", wantError: `name one of the service's volumes: ["secrets"]`},
		{pod: "volumes: [{name: secrets, secret: {secretName: db}}]"},
		{pod: "volumes: [{name: more, emptyDir: {}}]", container: "volumeMounts: [{name: more, mountPath: /more}]"},
	} {
		override := "[{nodes: role=db, spec: {containers: [{name: a, " + c.container + "}], " + c.pod + "}}]"
		_, _, err := convertService(t, "environment: {API_TOKEN: t0ken, LEVEL: info}\n    command: --password=pw\n    volumes: ['./.env:/key:ro']\n"+
			"    annotations: {picket.io/overrides: \""+override+"\"}")

		if (err != nil) != (c.wantError != "") || !strings.Contains(fmt.Sprint(err), c.wantError) {
			t.Errorf("%s: got %v, want %q", override, err, c.wantError)
		}
	}
}
