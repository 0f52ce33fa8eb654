package overrides

import (
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"slices"

	corev1 "k8s.io/api/core/v1"
	utiljson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apimachinery/pkg/util/strategicpatch"

	"github.com/picketd/picket/internal/spec/poddefaults"
)

// Render returns a copy of the template that s was parsed from, without the annotation picket.io/overrides. Unless i is 0, the copy is
// patched by override i and then defaulted. The error is an Errors.
//
// The result is that of kubectl patch, except that containers and environment variables keep the template's order. Its placement, ports
// and container names are those of the template.
func (s *Set) Render(template *corev1.PodTemplateSpec, i int) (*corev1.PodTemplateSpec, error) {
	result := template.DeepCopy()
	delete(result.Annotations, Annotation)
	if len(result.Annotations) == 0 {
		result.Annotations = nil
	}
	if i == 0 {
		return result, nil
	}
	r := renderer{base: &result.Spec, path: entryPath(i) + ".spec"}
	if i < 0 || i > s.Len() {
		r.errs.add("", "has no override %s", entryPath(i))
		return nil, r.errs
	}
	poddefaults.Set(r.base)
	spec := r.render(s.overrides[i-1].patch)
	if len(r.errs) > 0 {
		return nil, r.errs
	}
	result.Spec = *spec
	return result, nil
}

// Variants yields the template itself as number 0, and then the result of each override that can be rendered.
func (s *Set) Variants(template *corev1.PodTemplateSpec) iter.Seq2[int, *corev1.PodTemplateSpec] {
	return func(yield func(int, *corev1.PodTemplateSpec) bool) {
		if !yield(0, template) {
			return
		}
		for i := 1; i <= s.Len(); i++ {
			if variant, err := s.Render(template, i); err == nil && !yield(i, variant) {
				return
			}
		}
	}
}

// renderer applies one patch.
type renderer struct {
	base  *corev1.PodSpec
	patch map[string]any
	path  string // of the patch in the annotation
	errs  Errors
}

// render returns the patched spec, which is meaningless if there are errors.
func (r *renderer) render(patch []byte) *corev1.PodSpec {
	if err := utiljson.Unmarshal(patch, &r.patch); err != nil {
		r.errs.add(r.path, "%v", err)
		return nil
	}
	r.checkFields()
	if len(r.errs) == 0 {
		r.checkContainerNames()
	}
	if len(r.errs) > 0 {
		return nil
	}
	_, setsName := r.patch["serviceAccountName"]
	if _, setsAlias := r.patch["serviceAccount"]; setsName || setsAlias { // otherwise defaulting restores one field from the other
		r.base.ServiceAccountName, r.base.DeprecatedServiceAccount = "", ""
	}
	spec, err := merge(r.withPatchedEnvOnly(), patch)
	if err != nil {
		r.errs.add(r.path, "cannot apply the patch: %v; write a strategic merge patch, as for kubectl patch", err)
		return nil
	}
	poddefaults.Set(spec)
	r.restoreContainers("initContainers", r.base.InitContainers, spec.InitContainers)
	r.restoreContainers("containers", r.base.Containers, spec.Containers)
	r.checkFixedFields(spec)
	return spec
}

func merge(base *corev1.PodSpec, patch []byte) (spec *corev1.PodSpec, err error) {
	defer func() {
		if p := recover(); p != nil { // strategicpatch panics if a directive has a value of an unexpected type
			err = fmt.Errorf("a directive is malformed (%v)", p)
		}
	}()
	data, err := json.Marshal(base)
	if err != nil {
		return nil, err
	}
	data, err = strategicpatch.StrategicMergePatch(data, patch, corev1.PodSpec{})
	if err != nil {
		return nil, err
	}
	spec = &corev1.PodSpec{}
	return spec, utiljson.Unmarshal(data, spec)
}

// restoreContainers restores the order of a list of containers, and their variables, and checks their fixed fields.
func (r *renderer) restoreContainers(list string, base, merged []corev1.Container) {
	position := func(c corev1.Container) int { return slices.Index(containerNames(base), c.Name) }
	slices.SortStableFunc(merged, func(a, b corev1.Container) int { return cmp.Compare(position(a), position(b)) })
	if !slices.Equal(containerNames(base), containerNames(merged)) {
		r.errs.add(r.path+"."+list, fixedContainers)
		return
	}
	for i := range merged {
		index, patch := findItem(r.patch[list], "name", merged[i].Name)
		if patch != nil {
			r.checkPorts(&base[i], &merged[i], list == "initContainers", fmt.Sprintf("%s.%s[%d]", r.path, list, index))
		}
		if names, byName := r.patchedEnv(list, merged[i].Name); byName {
			merged[i].Env = restoreEnv(base[i].Env, merged[i].Env, names)
		}
	}
}

func containerNames(containers []corev1.Container) []string {
	names := make([]string, len(containers))
	for i := range containers {
		names[i] = containers[i].Name
	}
	return names
}

// findItem returns the first item of a JSON list that has the value for key, or nil.
func findItem(list any, key, value string) (int, map[string]any) {
	items, _ := list.([]any)
	for i, item := range items {
		if fields, _ := item.(map[string]any); fields[key] == value {
			return i, fields
		}
	}
	return -1, nil
}
