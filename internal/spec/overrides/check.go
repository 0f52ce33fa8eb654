package overrides

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	kjson "sigs.k8s.io/json"

	"github.com/picketd/picket/internal/spec/podspec"
)

const fixedContainers = "an override cannot add, remove or reorder containers; change the template itself, or use a second DaemonSet"

// fixedFields decide where a pod runs and which host ports it needs. Hosts evaluate them for each other from the template alone.
var fixedFields = []struct {
	name string
	of   func(*corev1.PodSpec) any
}{
	{"affinity", func(s *corev1.PodSpec) any { return s.Affinity }},
	{"hostNetwork", func(s *corev1.PodSpec) any { return s.HostNetwork }},
	{"nodeName", func(s *corev1.PodSpec) any { return s.NodeName }},
	{"nodeSelector", func(s *corev1.PodSpec) any { return s.NodeSelector }},
	{"os", func(s *corev1.PodSpec) any { return s.OS }},
	{"tolerations", func(s *corev1.PodSpec) any { return s.Tolerations }},
}

// checkFixedFields compares the result and not the patch, which can also change a field through a directive or null.
func (r *renderer) checkFixedFields(spec *corev1.PodSpec) {
	for _, f := range fixedFields {
		if !equality.Semantic.DeepEqual(f.of(r.base), f.of(spec)) {
			r.errs.add(r.path+"."+f.name, "an override cannot change this field, which affects where the pod can run; set it in the template "+
				"itself, or use a second DaemonSet")
		}
	}
}

func (r *renderer) checkPorts(base, merged *corev1.Container, isInit bool, path string) {
	const fix = "; change the template itself, or use a second DaemonSet"
	if !equality.Semantic.DeepEqual(base.Ports, merged.Ports) {
		r.errs.add(path+".ports", "an override cannot change ports"+fix)
	} else if isInit && len(base.Ports) > 0 && podspec.IsSidecar(base) != podspec.IsSidecar(merged) {
		r.errs.add(path+".restartPolicy", "an override cannot change whether an init container with ports is a sidecar"+fix)
	}
}

// checkContainerNames reports the containers of the patch that the template lacks.
func (r *renderer) checkContainerNames() {
	for i, list := range []string{"initContainers", "containers"} {
		names := containerNames([][]corev1.Container{r.base.InitContainers, r.base.Containers}[i])
		if order := "$setElementOrder/" + list; r.patch[order] != nil && !isInOrder(r.patch[order], names) {
			r.errs.add(r.path+"."+order, fixedContainers)
		}
		items, _ := r.patch[list].([]any)
		for j, item := range items {
			fields, _ := item.(map[string]any)
			name, _ := fields["name"].(string)
			switch path := fmt.Sprintf("%s.%s[%d]", r.path, list, j); {
			case fields["$patch"] != nil:
				r.errs.add(path+".$patch", fixedContainers)
			case !slices.Contains(names, name):
				r.errs.add(path+".name", "unknown container %q, and an override cannot add containers; use a name from the template's %s: %q",
					name, list, names)
			}
		}
	}
}

// isInOrder reports whether a JSON list has items with exactly these names.
func isInOrder(list any, names []string) bool {
	items, _ := list.([]any)
	return slices.EqualFunc(items, names, func(item any, name string) bool {
		fields, _ := item.(map[string]any)
		return fields["name"] == name
	})
}

// checkFields reports unknown fields and values of a wrong type. The result of the merge would not show an unknown field that is null.
func (r *renderer) checkFields() {
	data, err := json.Marshal(withoutDirectives(r.patch))
	var unknown []error
	if err == nil {
		unknown, err = kjson.UnmarshalStrict(data, &corev1.PodSpec{})
	}
	if err != nil {
		r.errs.add(r.path, "%v", err)
	}
	for _, err := range unknown {
		path := r.path
		if e, ok := errors.AsType[kjson.FieldError](err); ok {
			path += "." + e.FieldPath()
		}
		r.errs.add(path, "unknown field; check its spelling and indentation")
	}
}

// withoutDirectives returns a copy of a JSON value without the keys that control a strategic merge.
func withoutDirectives(value any) any {
	switch v := value.(type) {
	case map[string]any:
		fields := map[string]any{}
		for key, field := range v {
			switch directive, list, _ := strings.Cut(key, "/"); directive {
			case "$patch", "$retainKeys":
			case "$setElementOrder", "$deleteFromPrimitiveList":
				if _, given := v[list]; !given {
					fields[list] = withoutDirectives(field) // the directive has items of that list
				}
			default:
				fields[key] = withoutDirectives(field)
			}
		}
		return fields
	case []any:
		items := make([]any, len(v))
		for i, item := range v {
			items[i] = withoutDirectives(item)
		}
		return items
	}
	return value
}
