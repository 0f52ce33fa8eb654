package overrides

import (
	"maps"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

func templateOf(t *testing.T, spec string, annotations map[string]string) *corev1.PodTemplateSpec {
	t.Helper()
	template := &corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Annotations: annotations}}
	if err := yaml.UnmarshalStrict([]byte(spec), &template.Spec); err != nil {
		t.Fatal(err)
	}
	return template
}

func mustParse(t *testing.T, template *corev1.PodTemplateSpec) *Set {
	t.Helper()
	set, err := Parse(template)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func mustRender(t *testing.T, template *corev1.PodTemplateSpec, i int) *corev1.PodTemplateSpec {
	t.Helper()
	rendered, err := mustParse(t, template).Render(template, i)
	if err != nil {
		t.Fatalf("%v\n%s", err, template.Annotations[Annotation])
	}
	return rendered
}

func TestTheFirstMatchApplies(t *testing.T) {
	set := mustParse(t, templateOf(t, "", map[string]string{Annotation: `
- {name: gpu, nodes: gpu=true, spec: {}}
- {nodes: "rack in (a, b), !spare", spec: {}}`}))
	for _, c := range []struct {
		labels map[string]string
		name   string
	}{
		{nil, ""},
		{map[string]string{"gpu": "true", "rack": "a"}, "gpu"},
		{map[string]string{"gpu": "false", "rack": "b"}, "rack in (a, b), !spare"},
		{map[string]string{"rack": "b", "spare": ""}, ""},
	} {
		if got := set.Name(set.Match(c.labels)); got != c.name {
			t.Errorf("%v: got %q, want %q", c.labels, got, c.name)
		}
	}
	if none := mustParse(t, templateOf(t, "", nil)); none != nil || none.Match(map[string]string{"gpu": "true"}) != 0 {
		t.Errorf("without annotations: %+v", none)
	}
}

func TestVariablesCanReferToEachOther(t *testing.T) {
	const spec = `containers: [{name: a, env: [{name: A, value: "1"}, {name: B, value: $(A)}, {name: A, value: "$(A):2"}, {name: C}]}]`
	for patch, want := range map[string]string{
		`env: [{name: X, value: $(C)}, {name: Z, value: $(X)}]`:              "A B A C X Z",
		`env: [{name: C, value: $(B)}, {name: B, value: b}]`:                 "A B A C",
		`env: [{name: X}, {name: Z, value: $(X)}, {name: C, value: "$(Z)"}]`: "A B A X Z C",
		`env: [{name: X}, {name: B, $patch: delete}]`:                        "A A C X",
		`env: [{$patch: replace}, {name: C}, {name: A}]`:                     "C A",
	} {
		template := templateOf(t, spec, map[string]string{Annotation: "- {nodes: a, spec: {containers: [{name: a, " + patch + "}]}}"})
		if got := strings.Join(envNames(mustRender(t, template, 1).Spec.Containers[0]), " "); got != want {
			t.Errorf("%s: got %s, want %s", patch, got, want)
		}
	}
}

func TestCopyFromNode(t *testing.T) {
	set := mustParse(t, templateOf(t, "", map[string]string{AnnotationFromNode: "rack, example.com/uplink,\nmissing"}))
	node := metav1.ObjectMeta{
		Labels:      map[string]string{"rack": "r1", "other": "x", corev1.LabelTopologyZone: "a", corev1.LabelTopologyRegion: "eu"},
		Annotations: map[string]string{"example.com/uplink": "10.0.0.1/24", "other": "x"},
	}
	pod := metav1.ObjectMeta{Labels: map[string]string{corev1.LabelTopologyRegion: "own"}}
	set.CopyFromNode(&pod, &node)
	if !maps.Equal(pod.Labels, map[string]string{"rack": "r1", corev1.LabelTopologyZone: "a", corev1.LabelTopologyRegion: "own"}) ||
		!maps.Equal(pod.Annotations, map[string]string{"example.com/uplink": "10.0.0.1/24"}) {
		t.Errorf("got %v and %v", pod.Labels, pod.Annotations)
	}
}

func TestUnquotedNegationIsRejected(t *testing.T) {
	for selector, valid := range map[string]bool{"!gpu, rack=r1": false, "! gpu": false, "!gpu": false, `"!gpu"`: true, "a,!gpu": true, "!!str a": true} {
		_, err := Parse(templateOf(t, "{}", map[string]string{Annotation: "- spec: {}\n  nodes: " + selector + "\n"}))
		if valid != (err == nil) || !valid && (!strings.Contains(err.Error(), "line 2") || !strings.Contains(err.Error(), "put quotes around it")) {
			t.Errorf("%s: %v", selector, err)
		}
	}
}

func TestEitherFieldSetsTheServiceAccount(t *testing.T) {
	for patch, want := range map[string]string{
		"serviceAccountName: null": "", "serviceAccount: null": "", "serviceAccount: other": "other", "serviceAccountName: other": "other",
		"hostPID: true": "robot",
	} {
		template := templateOf(t, "{serviceAccountName: robot, containers: [{name: a, image: a}]}",
			map[string]string{Annotation: "- {nodes: gpu, spec: {" + patch + "}}"})
		if spec := mustRender(t, template, 1).Spec; spec.ServiceAccountName != want || spec.DeprecatedServiceAccount != want {
			t.Errorf("%s: got %q and %q, want %q", patch, spec.ServiceAccountName, spec.DeprecatedServiceAccount, want)
		}
	}
}
