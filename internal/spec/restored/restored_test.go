package restored_test

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/restored"
)

func withContainer[T any](t *testing.T, fields string) (object T) {
	t.Helper()
	text := "{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: web, uid: u}, spec: {template: {spec: {containers: [{name: web, " + fields + "}]}}}}"
	if err := yaml.Unmarshal([]byte(text), &object); err != nil {
		t.Fatal(err)
	}
	return object
}

func TestLeftovers(t *testing.T) {
	const a, ab, probe = "env: [{name: A, value: a}]", "env: [{name: A, value: a}, {name: B}]", "readinessProbe: {tcpSocket: {port: 1}}"
	for name, c := range map[string]struct {
		good, failed, next, want string
		isPatch                  bool
	}{
		"restored variable":         {good: a},
		"wanted variable":           {good: ab, next: a, want: a},
		"another writer's variable": {good: ab, failed: "env: [{name: A, value: b}]", want: a},
		"restored probe":            {good: probe},
		"another writer's probe":    {good: probe, failed: "readinessProbe: {tcpSocket: {port: 2}}", want: probe},
		"port with two protocols":   {good: "ports: [{containerPort: 53}, {containerPort: 53, protocol: UDP}]", next: "ports: [{containerPort: 53}]", want: "ports: [{containerPort: 53}]"},
		"patch with an order":       {good: ab, next: "$setElementOrder/env: [{name: A}]", want: a, isPatch: true},
		"patch without an order":    {good: ab, want: ab, isPatch: true},
	} {
		ds, failed, want := withContainer[*appsv1.DaemonSet](t, c.good), withContainer[*appsv1.DaemonSet](t, c.failed), withContainer[*appsv1.DaemonSet](t, c.want)
		ds.Spec.Template.Annotations = map[string]string{"kubectl.kubernetes.io/restartedAt": "then"}
		want.Spec.Template.Annotations = ds.Spec.Template.Annotations
		api.Manage(failed, ds, restored.ByRollback) // failed has no managers, like an object of the first release
		var err error
		if next := withContainer[restored.Manifest](t, c.next); c.isPatch {
			err = restored.AdoptPatch(ds, next, "helm")
		} else {
			err = restored.Adopt(ds, next, "helm")
		}
		manifest.Default(ds)
		manifest.Default(want)
		if err != nil || restored.IsPending(ds) || !apiequality.Semantic.DeepEqual(ds.Spec, want.Spec) {
			got, _ := yaml.Marshal(ds)
			t.Errorf("%s: %v\n%s", name, err, got)
		}
	}
}
