package cache

import (
	"maps"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestEverySelectableFieldHasAValue(t *testing.T) {
	objects := map[string]Object{
		"events": &corev1.Event{}, "namespaces": &corev1.Namespace{}, "nodes": &corev1.Node{}, "pods": &corev1.Pod{},
		"secrets": &corev1.Secret{}, "services": &corev1.Service{},
	}
	for gr, f := range selectable {
		withValues := slices.Sorted(maps.Keys(f.valuesOf(objects[gr.Resource])))
		if names := slices.Sorted(slices.Values(f.names)); !slices.Equal(names, withValues) {
			t.Errorf("%s: the fields %q are accepted, and %q have values", gr, names, withValues)
		}
	}
}
