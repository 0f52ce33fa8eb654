package manifest

import (
	"encoding/json"
	"reflect"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	kjson "sigs.k8s.io/json"

	"github.com/picketd/picket/internal/spec/poddefaults"
)

// Default derives fields from other fields, and moves some. kubectl's merge leaves the results as they are: an imagePullPolicy survives a
// change of the tag, and a key of a Secret its removal from stringData. A file must mean the same whatever was applied before. So Apply
// takes back what Default did before the merge, and calls Default again afterwards.

// impliedBy returns the last applied manifest of an object with its defaults; nil if there is no readable one.
func impliedBy(current Object) ([]byte, error) {
	implied := kindOf(current).new()
	if kjson.UnmarshalCaseSensitivePreserveInts([]byte(current.GetAnnotations()[corev1.LastAppliedConfigAnnotation]), implied) != nil {
		return nil, nil
	}
	Default(implied)
	return json.Marshal(implied)
}

// removeDefaults removes the fields from now that Default has added to last, unless someone has changed them. implied is last with them.
func removeDefaults(now, last, implied map[string]any, schema strategicpatch.LookupPatchMeta) {
	for name, value := range implied {
		if last[name] == nil && reflect.DeepEqual(now[name], value) {
			delete(now, name)
			continue
		}
		switch value := value.(type) {
		case map[string]any:
			if below, _, err := schema.LookupPatchMetadataForStruct(name); err == nil {
				removeDefaults(mapAt(now, name), mapAt(last, name), value, below)
			}
		case []any:
			if below, key := listMergeKey(schema, name); key != "" { // the merge replaces other lists
				for _, item := range mapsIn(value) {
					if written := itemWith(last[name], key, item[key]); written != nil {
						removeDefaults(itemWith(now[name], key, item[key]), written, item, below)
					}
				}
			}
		}
	}
}

// mapAt returns the map at a path of a document, or nil.
func mapAt(document map[string]any, path ...string) map[string]any {
	value, _, _ := unstructured.NestedFieldNoCopy(document, path...)
	found, _ := value.(map[string]any)
	return found
}

// itemWith returns the item of a list that has a merge key, or nil.
func itemWith(list any, key string, value any) map[string]any {
	items, _ := list.([]any)
	for _, item := range items {
		if item, ok := item.(map[string]any); ok && item[key] == value {
			return item
		}
	}
	return nil
}

// claimStringData adds the keys of a manifest's stringData to its data, where the stored Secret has them.
func claimStringData(last map[string]any) {
	for key := range mapAt(last, "stringData") {
		ensureMap(last, "data")[key] = ""
	}
}

// resolveAccountAlias replaces serviceAccount in a document's pod template by serviceAccountName.
func resolveAccountAlias(document map[string]any) {
	spec := mapAt(document, "spec", "template", "spec")
	if name, _ := spec["serviceAccountName"].(string); name == "" && spec["serviceAccount"] != nil {
		spec["serviceAccountName"] = spec["serviceAccount"]
	}
	delete(spec, "serviceAccount")
}

// withoutDefaultPolicies removes the pull policies that follow from their images. After an undo or a change of owner, these images are
// not in the last applied manifest.
func withoutDefaultPolicies(current Object) Object {
	ds, ok := current.(*appsv1.DaemonSet)
	if ok {
		ds = ds.DeepCopy()
		poddefaults.UnsetPullPolicies(&ds.Spec.Template.Spec)
		return ds
	}
	return current
}
