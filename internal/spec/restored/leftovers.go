package restored

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/structured-merge-diff/v7/fieldpath"
	"sigs.k8s.io/structured-merge-diff/v7/value"

	"github.com/picketd/picket/internal/spec/revisionmeta"
)

var (
	// unwritten are the template's annotations that no manifest has. Their removal would restart the pods.
	unwritten = []string{"kubectl.kubernetes.io/restartedAt", revisionmeta.AnnotationSnapshots}
	// indivisible are the structures that become invalid if they lose a part.
	indivisible = []string{"livenessProbe", "readinessProbe", "startupProbe", "lifecycle", "valueFrom", "seccompProfile", "appArmorProfile"}
)

// removeLeftovers removes the restored fields of the pod template that wanted lacks. wanted is a manifest, or a strategic merge patch. The
// template needs its defaults again afterwards.
func removeLeftovers(ds *appsv1.DaemonSet, wanted map[string]any, isPatch bool) error {
	live, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&ds.Spec.Template)
	if err != nil {
		return fmt.Errorf("cannot encode the restored pod template: %w", err)
	}
	template, _, _ := unstructured.NestedFieldNoCopy(wanted, "spec", "template")
	remover{isPatch}.fromMap(live, template, fieldsOf(ds, isRestorer).WithPrefix(fieldNamed("spec")).WithPrefix(fieldNamed("template")))
	ds.Spec.Template = corev1.PodTemplateSpec{}
	return runtime.DefaultUnstructuredConverter.FromUnstructured(live, &ds.Spec.Template)
}

// remover walks a template, the same place in the manifest, and the restored fields below that place.
type remover struct {
	isPatch bool // a missing field is unchanged, not unwanted
}

func (r remover) fromMap(live map[string]any, manifest any, restored *fieldpath.Set) {
	wanted, _ := manifest.(map[string]any)
	for name, field := range live {
		unwanted := wanted[name] == nil && !r.isPatch && !slices.Contains(unwritten, name)
		below := restored.WithPrefix(fieldNamed(name))
		if below.Empty() || (unwanted && slices.Contains(indivisible, name)) {
			if unwanted && restored.Members.Has(fieldNamed(name)) {
				delete(live, name)
			}
			continue
		}
		switch field := field.(type) {
		case map[string]any:
			r.fromMap(field, wanted[name], below)
			if unwanted && len(field) == 0 {
				delete(live, name)
			}
		case []any:
			items := r.fromList(field, wanted[name], wanted["$setElementOrder/"+name], below)
			live[name] = items
			if len(items) == 0 {
				delete(live, name)
			}
		}
	}
}

// fromList returns the items that stay. An item that someone else has added stays as a whole.
func (r remover) fromList(live []any, wanted, order any, restored *fieldpath.Set) []any {
	for key := range restored.Children.All() {
		if item, want := findItem(live, key), findItem(wanted, key); item != nil && want != nil {
			r.fromMap(item, want, restored.WithPrefix(key))
		}
	}
	for key := range restored.Members.All() {
		if (!r.isPatch && findItem(wanted, key) == nil) || (order != nil && !isInOrder(order, findItem(live, key))) {
			live = slices.DeleteFunc(live, func(item any) bool { return hasKey(item, key) })
		}
	}
	return live
}

// isInOrder reports whether a $setElementOrder directive lists an item. Each of its entries has one field.
func isInOrder(order any, item map[string]any) bool {
	entries, _ := order.([]any)
	for _, entry := range entries {
		fields, _ := entry.(map[string]any)
		for name, v := range fields {
			if value.Equals(value.NewValueInterface(v), value.NewValueInterface(item[name])) {
				return true
			}
		}
	}
	return false
}

func findItem(list any, key fieldpath.PathElement) map[string]any {
	items, _ := list.([]any)
	for _, item := range items {
		if hasKey(item, key) {
			return item.(map[string]any)
		}
	}
	return nil
}

func hasKey(item any, key fieldpath.PathElement) bool {
	fields, ok := item.(map[string]any)
	return ok && key.Key != nil && !slices.ContainsFunc(*key.Key, func(f value.Field) bool {
		v := fields[f.Name]
		if f.Name == "protocol" && (v == nil || v == "") { // the only key that has a default
			v = string(corev1.ProtocolTCP)
		}
		return !value.Equals(value.NewValueInterface(v), f.Value)
	})
}
