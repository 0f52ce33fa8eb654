package deploy

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/internal/manifest"
)

// keysOf returns the keys of a ConfigMap or Secret. Other objects have none.
func keysOf(object manifest.Object) sets.Set[string] {
	switch o := object.(type) {
	case *corev1.Secret:
		return sets.KeySet(o.Data).Union(sets.KeySet(o.StringData))
	case *corev1.ConfigMap:
		return sets.KeySet(o.Data).Union(sets.KeySet(o.BinaryData))
	}
	return nil
}

// appliedKeysOf returns the keys in the last applied manifest of a ConfigMap or Secret. An object that is too large has no such manifest.
func appliedKeysOf(object manifest.Object) sets.Set[string] {
	var applied struct{ Data, StringData, BinaryData map[string]json.RawMessage }
	if json.Unmarshal([]byte(object.GetAnnotations()[corev1.LastAppliedConfigAnnotation]), &applied) != nil {
		return nil
	}
	return sets.KeySet(applied.Data).Union(sets.KeySet(applied.StringData)).Union(sets.KeySet(applied.BinaryData))
}

// dropRemovedKeys removes the keys that the last manifest of a Secret had, and wanted lacks. A merge does not find those of stringData.
func dropRemovedKeys(merged, current, wanted manifest.Object) {
	secret, ok := merged.(*corev1.Secret)
	if !ok {
		return
	}
	for key := range appliedKeysOf(current).Difference(keysOf(wanted)) {
		delete(secret.Data, key)
	}
}
