package manifest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	kjson "sigs.k8s.io/json"

	"github.com/picketd/picket/internal/spec/directives"
)

// Apply does what kubectl apply does: it merges modified (as returned by Decode) into current by comparing both with the manifest
// that was applied last. Fields that others own (such as labels set through the API) stay; fields that were removed from the
// manifest are removed. The result is defaulted and validated against current; an error is then an Errors. If current is nil, the
// object is created. changed is false if the merged object is semantically equal to the current one, including the last-applied
// annotation. If either object is too large for the annotation (kubectl apply refuses those), modified replaces current.
func Apply(current, modified Object) (merged Object, changed bool, err error) {
	if !hasLastApplied(modified) {
		modified = modified.DeepCopyObject().(Object)
		if err := addLastApplied(modified); err != nil {
			return nil, false, err
		}
	}
	if current == nil {
		merged = modified.DeepCopyObject().(Object)
		copyServerFields(merged, kindOf(merged).new())
		Default(merged)
		KeepAddresses(merged, nil)
		return merged, true, validateMerged(merged, nil)
	}
	if RefOf(current) != RefOf(modified) {
		return nil, false, fmt.Errorf("cannot apply %s to %s", RefOf(modified), RefOf(current))
	}
	if !hasLastApplied(modified) || isTooLargeToMerge(current) {
		merged = modified.DeepCopyObject().(Object)
	} else {
		merged, err = threeWayMerge(current, modified)
		if err != nil {
			return nil, false, fmt.Errorf("cannot apply %s: %w", RefOf(modified), err)
		}
	}
	copyServerFields(merged, current)
	Default(merged)
	KeepAddresses(merged, current)
	KeepJobSelector(merged, current)
	before := current.DeepCopyObject().(Object)
	Default(before)
	before.GetObjectKind().SetGroupVersionKind(merged.GetObjectKind().GroupVersionKind())
	return merged, !apiequality.Semantic.DeepEqual(before, merged), validateMerged(merged, current)
}

// copyServerFields copies the server-managed fields from current. Manifests exported by `kubectl get -o yaml` contain such fields.
func copyServerFields(obj, current Object) {
	obj.SetUID(current.GetUID())
	obj.SetResourceVersion(current.GetResourceVersion())
	obj.SetGeneration(current.GetGeneration())
	obj.SetCreationTimestamp(current.GetCreationTimestamp())
	obj.SetDeletionTimestamp(current.GetDeletionTimestamp())
	obj.SetDeletionGracePeriodSeconds(current.GetDeletionGracePeriodSeconds())
	obj.SetSelfLink(current.GetSelfLink())
	obj.SetManagedFields(current.GetManagedFields())
	switch o := obj.(type) {
	case *appsv1.DaemonSet:
		current.(*appsv1.DaemonSet).Status.DeepCopyInto(&o.Status)
	case *batchv1.Job:
		CopyJobStatus(o, current.(*batchv1.Job))
	case *corev1.Namespace:
		current.(*corev1.Namespace).Status.DeepCopyInto(&o.Status)
	case *corev1.Node:
		current.(*corev1.Node).Status.DeepCopyInto(&o.Status)
	}
}

// threeWayMerge computes a three-way strategic merge patch and applies it to current.
func threeWayMerge(current, modified Object) (Object, error) {
	k := kindOf(current)
	schema, err := strategicpatch.NewPatchMetaFromStruct(k.empty)
	if err != nil {
		return nil, err
	}
	last := []byte(current.GetAnnotations()[corev1.LastAppliedConfigAnnotation])
	wanted, err := lastAppliedWithItself(modified)
	if err != nil {
		return nil, err
	}
	now, err := json.Marshal(withoutDefaultPolicies(current))
	if err != nil {
		return nil, err
	}
	implied, err := impliedBy(current)
	if err != nil {
		return nil, err
	}
	last, wanted, now, err = prepareMerge(last, wanted, now, implied, schema)
	if err != nil {
		return nil, err
	}
	patch, err := strategicpatch.CreateThreeWayMergePatch(last, wanted, now, schema, true)
	if err != nil {
		return nil, err
	}
	result, err := strategicpatch.StrategicMergePatchUsingLookupPatchMeta(now, patch, schema)
	if err != nil {
		return nil, err
	}
	if _, ok := current.(*appsv1.DaemonSet); ok {
		result, err = directives.Resolve(result)
		if err != nil {
			return nil, err
		}
	}
	result, err = restoreMergeKeys(result, schema)
	if err != nil {
		return nil, err
	}
	merged := k.new()
	if err := kjson.UnmarshalCaseSensitivePreserveInts(result, merged); err != nil {
		return nil, err
	}
	return merged, nil
}

// isTooLargeToMerge reports whether an object has no last-applied annotation because its manifest does not fit into it.
func isTooLargeToMerge(obj Object) bool {
	if hasLastApplied(obj) {
		return false
	}
	obj = obj.DeepCopyObject().(Object)
	return addLastApplied(obj) == nil && !hasLastApplied(obj)
}

func hasLastApplied(obj Object) bool {
	_, ok := obj.GetAnnotations()[corev1.LastAppliedConfigAnnotation]
	return ok
}

// lastAppliedWithItself returns what kubectl sends: the manifest as written, with that text in its own annotation.
func lastAppliedWithItself(obj Object) ([]byte, error) {
	text := obj.GetAnnotations()[corev1.LastAppliedConfigAnnotation]
	var content map[string]any
	if err := kjson.UnmarshalCaseSensitivePreserveInts([]byte(text), &content); err != nil {
		return nil, fmt.Errorf("annotation %s: %w", corev1.LastAppliedConfigAnnotation, err)
	}
	metadata, _ := content["metadata"].(map[string]any)
	if metadata == nil {
		return nil, fmt.Errorf("annotation %s does not contain an object", corev1.LastAppliedConfigAnnotation)
	}
	ensureMap(metadata, "annotations")[corev1.LastAppliedConfigAnnotation] = text
	return json.Marshal(content)
}

// setLastApplied saves the original document (raw, with the namespace filled in) in kubectl's last-applied annotation. Like kubectl, it
// writes the annotations map even if it is empty, and a trailing newline, so that kubectl diff and apply find no change.
func setLastApplied(obj Object, raw []byte) error {
	var content map[string]any
	if err := kjson.UnmarshalCaseSensitivePreserveInts(raw, &content); err != nil {
		return err
	}
	metadata := ensureMap(content, "metadata")
	if namespace := obj.GetNamespace(); namespace != "" {
		metadata["namespace"] = namespace
	} else if written, _ := metadata["namespace"].(string); written != "" { // decodeTyped has dropped it
		delete(metadata, "namespace")
	}
	replaceNullValues(content, reflect.TypeOf(obj).Elem())
	delete(ensureMap(metadata, "annotations"), corev1.LastAppliedConfigAnnotation)
	var text bytes.Buffer
	if err := json.NewEncoder(&text).Encode(content); err != nil {
		return err
	}
	all := obj.GetAnnotations()
	if all == nil {
		all = map[string]string{}
	}
	all[corev1.LastAppliedConfigAnnotation] = text.String()
	if apivalidation.ValidateAnnotationsSize(all) != nil {
		delete(all, corev1.LastAppliedConfigAnnotation)
	}
	obj.SetAnnotations(all)
	return nil
}

// replaceNullValues replaces null map values (such as the label "x:") by the zero value. In a patch null means deletion, so kubectl apply
// creates such a label and removes it the next time. Here the same file always has the same result.
func replaceNullValues(v any, t reflect.Type) {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch v := v.(type) {
	case []any:
		if t.Kind() == reflect.Slice {
			for _, item := range v {
				replaceNullValues(item, t.Elem())
			}
		}
	case map[string]any:
		for key, value := range v {
			switch {
			case t.Kind() == reflect.Struct:
				if ft, ok := fieldByJSON(t, key); ok {
					replaceNullValues(value, ft)
				}
			case t.Kind() == reflect.Map && value == nil && t.Elem() == reflect.TypeFor[resource.Quantity]():
				v[key] = "0"
			case t.Kind() == reflect.Map && value == nil:
				v[key] = ""
			}
		}
	}
}

// addLastApplied adds the last-applied annotation to an object that did not come from Decode.
func addLastApplied(obj Object) error {
	content, err := toBodyMap(obj)
	if err != nil {
		return err
	}
	metadata := content["metadata"].(map[string]any)
	delete(metadata, "managedFields")
	delete(metadata, "creationTimestamp")
	raw, err := json.Marshal(content)
	if err != nil {
		return err
	}
	return setLastApplied(obj, raw)
}

func validateMerged(obj, old Object) error {
	var errs Errors
	for _, e := range Validate(obj, old) {
		errs = append(errs, Error{Source: "merged object", Ref: RefOf(obj), Field: e.Field, Text: e.ErrorBody()})
	}
	return errs.orNil()
}
