package api_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/strategicpatch"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
)

// decoded is an object as the server keeps it; it was never applied.
func decoded(t *testing.T, text string) manifest.Object {
	t.Helper()
	file, err := manifest.Decode("test.yaml", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	o := file.Objects[0]
	annotations := o.GetAnnotations()
	delete(annotations, corev1.LastAppliedConfigAnnotation)
	o.SetAnnotations(annotations)
	manifest.Default(o)
	return o
}

func daemon(annotations, pod, container, more string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web, namespace: default, annotations: {%s}}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {%s containers: [{name: web, %s}%s]}
`, annotations, pod, container, more)
}

// Two people change one object without knowledge of each other.
func TestPlace(t *testing.T) {
	const image = "image: busybox"
	for name, c := range map[string]struct {
		base, lost, winner, want string
		clashes                  string
	}{
		"a variable beside an annotation": {
			daemon("", "", image, ""), daemon("", "", image+", env: [{name: A, value: '1'}]", ""),
			daemon("x: z", "", image, ""), daemon("x: z", "", image+", env: [{name: A, value: '1'}]", ""), "",
		},
		"two first variables": {
			daemon("", "", image, ""), daemon("", "", image+", env: [{name: A, value: '1'}]", ""), daemon("", "", image+", env: [{name: B, value: '2'}]", ""),
			daemon("", "", image+", env: [{name: A, value: '1'}, {name: B, value: '2'}]", ""), "",
		},
		"two values of one variable": {
			daemon("", "", image+", env: [{name: A, value: '1'}]", ""), daemon("x: z", "", image+", env: [{name: A, value: '2'}]", ""),
			daemon("", "", image+", env: [{name: A, value: '3'}]", ""), daemon("x: z", "", image+", env: [{name: A, value: '3'}]", ""),
			`.spec.template.spec.containers[name="web"].env[name="A"]`,
		},
		"the same change": {daemon("", "", image, ""), daemon("x: z", "", image, ""), daemon("x: z", "", image, ""), daemon("x: z", "", image, ""), ""},
		"a removed annotation": {
			daemon("a: b, c: d", "", image, ""), daemon("c: d", "", image, ""), daemon("a: b, c: e", "", image, ""), daemon("c: e", "", image, ""), "",
		},
		"a removed probe beside another image": {
			daemon("", "", image+", livenessProbe: {exec: {command: [x]}}", ""), daemon("", "", image, ""),
			daemon("", "", "image: 'busybox:2', livenessProbe: {exec: {command: [x]}}", ""), daemon("", "", "image: 'busybox:2'", ""), "",
		},
		"a removed container that another one changed": {
			daemon("", "", image, ", {name: side, image: a}"), daemon("x: z", "", image, ""),
			daemon("", "", image, ", {name: side, image: b}"), daemon("x: z", "", image, ", {name: side, image: b}"),
			`.spec.template.spec.containers[name="side"]`,
		},
		"a volume and a mount of another": {
			daemon("", "volumes: [{name: a, emptyDir: {}}],", image, ""),
			daemon("", "volumes: [{name: a, emptyDir: {}}, {name: b, emptyDir: {}}],", image+", volumeMounts: [{name: b, mountPath: /b}]", ""),
			daemon("", "volumes: [{name: a, emptyDir: {}}],", image+", volumeMounts: [{name: a, mountPath: /a}]", ""),
			daemon("", "volumes: [{name: a, emptyDir: {}}, {name: b, emptyDir: {}}],", image+", volumeMounts: [{name: a, mountPath: /a}, {name: b, mountPath: /b}]", ""), "",
		},
		"from a value to a reference": {
			daemon("", "", image+", env: [{name: A, value: '1'}]", ""),
			daemon("", "", image+", env: [{name: A, valueFrom: {configMapKeyRef: {name: c, key: k}}}]", ""), daemon("x: z", "", image+", env: [{name: A, value: '1'}]", ""),
			daemon("x: z", "", image+", env: [{name: A, valueFrom: {configMapKeyRef: {name: c, key: k}}}]", ""), "",
		},
		"keys of a ConfigMap": {
			"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {a: '1', b: '1'}", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {a: '2'}",
			"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {a: '1', b: '1', c: '3'}", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {a: '2', c: '3'}", "",
		},
	} {
		base, lost, winner, want := decoded(t, c.base), decoded(t, c.lost), decoded(t, c.winner), decoded(t, c.want)
		p, err := api.MergeConflict(base, lost, winner)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		got := ""
		for _, clash := range p.Clashes {
			got += clash.Field
		}
		if manifest.Hash(p.Object) != manifest.Hash(want) && !sameButForOrder(p.Object, want) || got != c.clashes {
			t.Errorf("%s: clashes %q, got\n%s\nwant\n%s", name, got, encoded(t, p.Object), encoded(t, want))
		}
		if len(p.Clashes) == 0 {
			continue
		}
		now, err := json.Marshal(p.Object)
		if err != nil {
			t.Fatal(err)
		}
		back, err := strategicpatch.StrategicMergePatch(now, p.Clashes[0].Back, p.Object)
		patched := p.Object.DeepCopyObject().(manifest.Object)
		if _, ok := patched.(*appsv1.DaemonSet); ok {
			patched = &appsv1.DaemonSet{}
		}
		if err != nil || json.Unmarshal(back, patched) != nil || manifest.Hash(patched) != manifest.Hash(lost) {
			t.Errorf("%s: the patch %s does not bring the lost value back but makes %s: %v", name, p.Clashes[0].Back, back, err)
		}
	}
}

// sameButForOrder compares variables and mounts as sets.
func sameButForOrder(a, b manifest.Object) bool {
	sorted := func(o manifest.Object) manifest.Object {
		o = o.DeepCopyObject().(manifest.Object)
		if ds, ok := o.(*appsv1.DaemonSet); ok {
			for i := range ds.Spec.Template.Spec.Containers {
				c := &ds.Spec.Template.Spec.Containers[i]
				slices.SortFunc(c.Env, func(a, b corev1.EnvVar) int { return strings.Compare(a.Name, b.Name) })
				slices.SortFunc(c.VolumeMounts, func(a, b corev1.VolumeMount) int { return strings.Compare(a.Name, b.Name) })
			}
		}
		return o
	}
	return manifest.Hash(sorted(a)) == manifest.Hash(sorted(b))
}

func encoded(t *testing.T, o manifest.Object) string {
	t.Helper()
	text, err := manifest.Encode(o)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// The placed fields stay those of who wrote them, and the next kubectl apply finds in the annotation what it has to remove.
func TestPlaceKeepsManagersAndManifests(t *testing.T) {
	apply := func(current manifest.Object, manager, text string) manifest.Object {
		file, err := manifest.Decode("test.yaml", []byte(text))
		if err != nil {
			t.Fatal(err)
		}
		merged, _, err := manifest.Apply(current, file.Objects[0])
		if err != nil {
			t.Fatal(err)
		}
		var before cache.Object
		if current != nil {
			before = current
		}
		api.Manage(before, merged, manager)
		return merged
	}
	base := apply(nil, "first", daemon("", "", "image: busybox", ""))
	lost := apply(base, "lost", daemon("", "", "image: busybox, env: [{name: A, value: '1'}]", ""))
	winner := apply(base, "winner", daemon("", "", "image: 'busybox:2'", ""))
	p, err := api.MergeConflict(base, lost, winner)
	if err != nil || len(p.Clashes) > 0 {
		t.Fatalf("clashes %v: %v", p.Clashes, err)
	}
	fields := map[string]string{}
	for _, e := range p.Object.GetManagedFields() {
		fields[e.Manager] = e.FieldsV1.GetRawString()
	}
	if !strings.Contains(fields["lost"], `{\"name\":\"A\"}`) || !strings.Contains(fields["winner"], "f:image") || strings.Contains(fields["winner"], "f:env") {
		t.Errorf("the managers are %v", fields)
	}
	next := apply(p.Object, "lost", daemon("", "", "image: 'busybox:2'", ""))
	if ds := next.(*appsv1.DaemonSet); len(ds.Spec.Template.Spec.Containers[0].Env) > 0 {
		t.Errorf("a manifest without the variable does not remove it: %v", ds.Spec.Template.Spec.Containers[0].Env)
	}
}
