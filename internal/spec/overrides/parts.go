package overrides

import (
	"bytes"
	"encoding/json"
	"iter"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/lru"
)

// parsedLists has the valid lists of recently parsed annotations, because hosts parse a template for every request about it.
var parsedLists = lru.New(64)

func parseListCached(text string) ([]override, Errors) {
	if list, found := parsedLists.Get(text); found {
		return list.([]override), nil
	}
	list, errs := parseList(text)
	if len(errs) == 0 {
		parsedLists.Add(text, list)
	}
	return list, errs
}

// Of returns the Set of a template that was validated when it was stored. An invalid template has no overrides, and gets no pods.
func Of(template *corev1.PodTemplateSpec) *Set {
	s, _ := Parse(template)
	return s
}

// Parts yields the spec of a stored template, and then each patch as a spec with only the patched fields. Together they name the same
// objects and images as all variants, and they are much cheaper. The caller must not change them.
func Parts(template *corev1.PodTemplateSpec) iter.Seq[*corev1.PodSpec] {
	return func(yield func(*corev1.PodSpec) bool) {
		if !yield(&template.Spec) {
			return
		}
		s := Of(template)
		for i := range s.Len() {
			var part corev1.PodSpec
			if json.Unmarshal(s.overrides[i].patch, &part) == nil && !yield(&part) {
				return
			}
		}
	}
}

// Specs yields the spec of each variant of a stored template. If the overrides are costly, it yields the Parts instead.
func Specs(template *corev1.PodTemplateSpec) iter.Seq[*corev1.PodSpec] {
	if IsCostly(template) {
		return Parts(template)
	}
	return func(yield func(*corev1.PodSpec) bool) {
		for _, variant := range Of(template).Variants(template) {
			if !yield(&variant.Spec) {
				return
			}
		}
	}
}

// Spec returns the spec that override i gives a stored template, or nil if the override cannot be rendered. The caller must not change it.
func Spec(template *corev1.PodTemplateSpec, i int) *corev1.PodSpec {
	if i == 0 {
		return &template.Spec
	}
	variant, err := Of(template).Render(template, i)
	if err != nil {
		return nil
	}
	return &variant.Spec
}

// MayChangeImages reports whether override i may set an image or a pull policy.
func (s *Set) MayChangeImages(i int) bool {
	return i > 0 && bytes.Contains(s.overrides[i-1].patch, []byte(`"image`))
}

// CanClaim reports whether a host could make Match return i by changing its labels, except those for which isFixed is true.
func (s *Set) CanClaim(i int, nodeLabels map[string]string, isFixed func(key string) bool) bool {
	if i < 0 || i > s.Len() {
		return false
	}
	for n := 1; n <= s.Len(); n++ {
		possible, certain := s.overrides[n-1].matchFixed(nodeLabels, isFixed)
		if n == i {
			return possible
		}
		if certain {
			return false
		}
	}
	return true
}

// matchFixed reports whether the selector matches for some values of the labels that are not fixed, and whether it does for all values.
func (o *override) matchFixed(nodeLabels labels.Set, isFixed func(key string) bool) (possible, certain bool) {
	requirements, _ := o.selector.Requirements()
	certain = true
	for _, r := range requirements {
		if !isFixed(r.Key()) {
			certain = false
		} else if !r.Matches(nodeLabels) {
			return false, false
		}
	}
	return true, certain
}
