package manifest

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

const runtimeClassYAML = "apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {name: gpu}\nhandler: nvidia\n"

func TestRuntimeClassWarnsOfIgnoredFields(t *testing.T) {
	if file := mustDecode(t, runtimeClassYAML); len(file.Objects) != 1 || len(file.Warnings) > 0 {
		t.Errorf("got %+v", file)
	}
	var got []string
	for _, w := range mustDecode(t, runtimeClassYAML+"overhead: {podFixed: {cpu: 1}}\nscheduling: {nodeSelector: {a: b}, tolerations: [{operator: Exists}]}\n").Warnings {
		got = append(got, w.Field)
	}
	if want := []string{"scheduling.nodeSelector", "scheduling.tolerations"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Earlier releases applied the rest of such a file.
func TestRuntimeClassOfAnotherVersionIsSkipped(t *testing.T) {
	if file := mustDecode(t, strings.Replace(runtimeClassYAML, "/v1", "/v1beta1", 1)); len(file.Skipped) != 1 {
		t.Errorf("got %+v", file)
	}
}

func TestRuntimeClassHandlerIsValidated(t *testing.T) {
	old := mustDecode(t, runtimeClassYAML).Objects[0].(*nodev1.RuntimeClass)
	for handler, want := range map[string]string{"": "handler: Required", "a/b": "RFC 1123 label", "other": "immutable"} {
		class := old.DeepCopy()
		class.Handler = handler
		if errs := Validate(class, old); len(errs) == 0 || !strings.Contains(errs[0].Error(), want) {
			t.Errorf("%q: got %v, want %q", handler, errs, want)
		}
	}
}

func TestRuntimeClassFieldsForPodsAreValidated(t *testing.T) {
	class := mustDecode(t, runtimeClassYAML).Objects[0].(*nodev1.RuntimeClass)
	class.Overhead = &nodev1.Overhead{PodFixed: corev1.ResourceList{"cpu": resource.MustParse("-1")}}
	class.Scheduling = &nodev1.Scheduling{NodeSelector: map[string]string{"a": "b c"}, Tolerations: []corev1.Toleration{{Key: "a", Operator: "Is"}}}
	if errs := Validate(class, nil); len(errs) != 3 {
		t.Errorf("got %v, want an error for each field", errs)
	}
}
