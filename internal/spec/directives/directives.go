// Package directives completes a strategic merge patch that was computed for another pod template than the stored template.
//
// A client computes its deletions from the last applied manifest. After a rollback or an undo, the stored template may lack a whole volume or
// container of that manifest. Kubernetes' library then copies that part of the patch unchanged, with its directives and null values.
package directives

import (
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/json"
)

// Resolve returns a patched DaemonSet without the directives that the library has copied into its spec. They delete or order fields that
// did not exist, so they have no effect.
func Resolve(patched []byte) ([]byte, error) {
	var object map[string]any
	if err := json.Unmarshal(patched, &object); err != nil {
		return nil, fmt.Errorf("cannot decode the patched object: %w", err)
	}
	resolve(object["spec"])
	return json.Marshal(object)
}

// resolve changes the maps in value, and returns what is left of it.
func resolve(value any) any {
	switch value := value.(type) {
	case map[string]any:
		for key, field := range value {
			if field == nil || isDeletion(field) || isDirective(key, field) {
				delete(value, key)
			} else {
				value[key] = resolve(field)
			}
		}
	case []any:
		items := slices.DeleteFunc(value, func(item any) bool { return isDeletion(item) || isListDirective(item) })
		for _, item := range items {
			resolve(item)
		}
		return items
	}
	return value
}

func isDirective(key string, value any) bool {
	switch {
	case key == "$patch":
		return value == "replace"
	case key == "$retainKeys":
		return true
	}
	return strings.HasPrefix(key, "$setElementOrder/") || strings.HasPrefix(key, "$deleteFromPrimitiveList/")
}

func isDeletion(value any) bool {
	fields, _ := value.(map[string]any)
	return fields["$patch"] == "delete"
}

// isListDirective reports whether an item only says that the other items replace the list.
func isListDirective(item any) bool {
	fields, _ := item.(map[string]any)
	return len(fields) == 1 && fields["$patch"] == "replace"
}
