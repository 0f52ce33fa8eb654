package overrides

import (
	"encoding/json"
	"iter"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
)

// maxMergeCost limits the sum of the squared lengths of all lists that the patches merge, because a strategic merge takes quadratic time.
const maxMergeCost = 5_000_000

// CheckCost returns an Errors if rendering all overrides of the template would take seconds. Render does not check that, so that a stored
// DaemonSet keeps its pods.
func (s *Set) CheckCost(template *corev1.PodTemplateSpec) error {
	var errs Errors
	for i, total := range s.costs(template) {
		if total > maxMergeCost {
			errs.add(entryPath(i)+".spec", "the overrides up to this one merge too many list items: the squares of the lists' lengths may add up to "+
				"%d. Move variables to a ConfigMap with envFrom, leave out $setElementOrder, or use fewer overrides", maxMergeCost)
			return errs
		}
	}
	return nil
}

// IsCostly reports whether the overrides of a template exceed the limit of CheckCost. Avoid rendering all of them then.
func IsCostly(template *corev1.PodTemplateSpec) bool { return Of(template).CheckCost(template) != nil }

// CostsMore reports whether the overrides of a template take longer to render than those of another template.
func CostsMore(template, other *corev1.PodTemplateSpec) bool { return costOf(template) > costOf(other) }

func costOf(template *corev1.PodTemplateSpec) (cost int) {
	for _, total := range Of(template).costs(template) {
		cost = total
	}
	return cost
}

// SameVariants reports whether the overrides of two templates give the same pod specs.
func SameVariants(a, b *corev1.PodTemplateSpec) bool {
	return a.Annotations[Annotation] == b.Annotations[Annotation] && equality.Semantic.DeepEqual(a.Spec, b.Spec)
}

// costs yields the number of each override, with the cost of the overrides up to it.
func (s *Set) costs(template *corev1.PodTemplateSpec) iter.Seq2[int, int] {
	return func(yield func(int, int) bool) {
		total := 0
		for i := 1; i <= s.Len(); i++ {
			r := renderer{base: &template.Spec}
			var base map[string]any
			_ = json.Unmarshal(s.Patch(i), &r.patch) // Parse has checked that it is an object
			if text, err := json.Marshal(r.withPatchedEnvOnly()); err != nil || json.Unmarshal(text, &base) != nil {
				continue // Render reports it
			}
			total += mergeCost(base, r.patch)
			if !yield(i, total) {
				return
			}
		}
	}
}

// mergeCost counts the lists of objects that a patch names in a pod's spec or in a container. Other lists are replaced, or short.
func mergeCost(base, patch map[string]any) (cost int) {
	for key, value := range patch {
		items, isList := value.([]any)
		old, _ := base[strings.TrimPrefix(key, "$setElementOrder/")].([]any)
		if !isList || (!hasObjects(items) && !hasObjects(old)) {
			continue
		}
		cost += (len(old) + len(items)) * (len(old) + len(items))
		if key != "containers" && key != "initContainers" {
			continue
		}
		for _, item := range items {
			container, _ := item.(map[string]any)
			name, _ := container["name"].(string)
			_, oldContainer := findItem(old, "name", name)
			cost += mergeCost(oldContainer, container)
		}
	}
	return cost
}

func hasObjects(list []any) bool {
	if len(list) == 0 {
		return false
	}
	_, isObject := list[0].(map[string]any)
	return isObject
}
