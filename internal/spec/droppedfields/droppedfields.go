// Package droppedfields finds the fields that a write has lost, by comparing the requested object with the stored one. It works for any
// kind, so a new kind or field is reported without a rule of its own.
package droppedfields

import (
	"encoding/json"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/internal/spec/decodelimit"
)

// Object is a pointer to an API object.
type Object interface {
	runtime.Object
	metav1.Object
}

// Field is a field that was not stored as requested.
type Field struct {
	Path string // "spec.taints[0].timeAdded"
	Text string // why, and what to do; it never contains the value
}

// conventional matches the fields that Kubernetes also replaces without notice: those that the server sets, and stringData, which is moved
// to data.
var conventional = regexp.MustCompile(`^(apiVersion|kind|stringData|metadata\.(uid|resourceVersion|generation|selfLink|` +
	`creationTimestamp|deletionTimestamp|deletionGracePeriodSeconds))\b`)

// reported matches the fields that picketd adds to an object. An exported object has them, although no user wrote them.
var reported = regexp.MustCompile(`^(status\b|metadata\.annotations\[picket\.io/)`)

// Find returns the fields that requested sets or changes, and that stored lacks. All objects have the same type. requested must not be
// defaulted yet. before is the object that the write replaces, or nil.
func Find(requested, before, stored Object) (fields []Field) {
	paths := slices.DeleteFunc(missingIn(stored, requested), conventional.MatchString)
	if len(paths) > 0 && before != nil {
		changed := sets.New(missingIn(before, requested)...)
		paths = slices.DeleteFunc(paths, func(path string) bool { return !changed.Has(path) })
	}
	if slices.ContainsFunc(paths, reported.MatchString) {
		if applied := lastApplied(requested); isExported(applied) { // kubectl apply sends the exported values as a patch
			changed := sets.New(missingIn(applied, requested)...)
			paths = slices.DeleteFunc(paths, func(path string) bool { return reported.MatchString(path) && !changed.Has(path) })
		}
	}
	kind, seen := reflect.TypeOf(requested).Elem().Name(), sets.New[string]()
	for _, path := range paths {
		if f := explain(kind, path); !seen.Has(f.Path) {
			seen.Insert(f.Path)
			fields = append(fields, f)
		}
	}
	return fields
}

// listItem matches a path up to its last index.
var listItem = regexp.MustCompile(`^spec\..*\[\d+\]`)

// FindMerged returns the items of a manifest that kubectl apply has lost in a strategic merge patch. Such a patch identifies an item by a
// single field, so it confuses 53/TCP with 53/UDP.
func FindMerged(before, patched Object) (fields []Field) {
	const key = corev1.LastAppliedConfigAnnotation
	if before.GetAnnotations()[key] == patched.GetAnnotations()[key] {
		return nil
	}
	for _, path := range missingIn(patched, lastApplied(patched)) {
		if item := listItem.FindString(path); item != "" {
			fields = append(fields, Field{item, "not stored, because the patch has merged items with the same port or name: use picket replace"})
		}
	}
	return slices.Compact(fields)
}

// Requested returns a copy of a complete object for Find. If the object was exported from a server, as by kubectl get -o yaml, the copy
// has neither a status nor picketd's annotations: the client did not write them.
func Requested(obj Object) Object {
	requested := obj.DeepCopyObject().(Object)
	if isExported(requested) {
		ClearStatus(requested)
		maps.DeleteFunc(requested.GetAnnotations(), func(key, _ string) bool { return strings.HasPrefix(key, "picket.io/") })
	}
	return requested
}

// ClearStatus removes the status of an object, if its kind has one.
func ClearStatus(obj Object) {
	if v := reflect.ValueOf(obj).Elem().FieldByName("Status"); v.IsValid() {
		v.SetZero()
	}
}

func isExported(obj Object) bool {
	return obj.GetUID() != "" || obj.GetResourceVersion() != "" || obj.GetGeneration() != 0 || !obj.GetCreationTimestamp().Time.IsZero()
}

// lastApplied returns the manifest that kubectl apply has saved in an object, or an empty object.
func lastApplied(obj Object) Object {
	applied := reflect.New(reflect.TypeOf(obj).Elem()).Interface().(Object)
	if text := []byte(obj.GetAnnotations()[corev1.LastAppliedConfigAnnotation]); decodelimit.Object.JSON(text) == nil {
		_ = json.Unmarshal(text, applied) // the annotation is free text; a part that cannot be read only leads to a warning
	}
	return applied
}
