package manifest

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/runtime"
	kjson "sigs.k8s.io/json"
)

// Encode returns the body to store: everything that the user wrote, with the last-applied annotation and managedFields, but without
// status and the fields that the store adds (uid, resourceVersion, generation, deletion). Equal objects have equal bytes.
func Encode(obj Object) ([]byte, error) {
	content, err := toBodyMap(obj)
	if err != nil {
		return nil, err
	}
	return json.Marshal(content)
}

// DecodeBody decodes a body that Encode returned. It is not strict, because another version of picket may have written more fields.
func DecodeBody(body []byte) (Object, error) {
	obj, h, err := newOfBody(body)
	if err != nil {
		return nil, err
	}
	if err := kjson.UnmarshalCaseSensitivePreserveInts(body, obj); err != nil {
		return nil, fmt.Errorf("cannot read stored %s %s/%s: %w", h.Kind, h.Metadata.Namespace, h.Metadata.Name, err)
	}
	return obj, nil
}

// newOfBody returns an empty object of a stored body's kind.
func newOfBody(body []byte) (_ Object, h header, _ error) {
	if err := kjson.UnmarshalCaseSensitivePreserveInts(body, &h); err != nil {
		return nil, h, fmt.Errorf("cannot read stored object: %w", err)
	}
	k, ok := kindNamed(h.Kind)
	if !ok || h.APIVersion != k.gv.String() {
		return nil, h, fmt.Errorf("cannot read stored object: unknown kind %q in %q", h.Kind, h.APIVersion)
	}
	return k.new(), h, nil
}

// UnknownFields returns the fields of a stored body that DecodeBody drops because another version of picket wrote them, five at most.
func UnknownFields(body []byte) []string {
	obj, _, err := newOfBody(body)
	if err != nil {
		return nil
	}
	problems, _ := kjson.UnmarshalStrict(body, obj) // none if the body is unreadable
	var fields []string
	for _, problem := range problems {
		if field, ok := errors.AsType[kjson.FieldError](problem); ok && len(fields) < 5 {
			fields = append(fields, field.FieldPath())
		}
	}
	return fields
}

// Hash returns the hash of the object's Version. It covers what the user wrote: not uid, creationTimestamp, managedFields,
// resourceVersion, generation, last-applied or status. The order of keys and whether defaults are written out make no difference.
func Hash(obj Object) [32]byte {
	defaulted := obj.DeepCopyObject().(Object)
	DefaultStored(defaulted)
	content, err := toBodyMap(defaulted)
	if err != nil {
		panic(fmt.Sprintf("manifest: cannot encode %s: %v", RefOf(obj), err)) // typed API objects always encode
	}
	metadata := content["metadata"].(map[string]any)
	delete(metadata, "creationTimestamp")
	delete(metadata, "managedFields")
	if annotations, ok := metadata["annotations"].(map[string]any); ok {
		delete(annotations, corev1.LastAppliedConfigAnnotation)
		if len(annotations) == 0 {
			delete(metadata, "annotations")
		}
	}
	body, err := json.Marshal(content)
	if err != nil {
		panic(fmt.Sprintf("manifest: cannot encode %s: %v", RefOf(obj), err))
	}
	return sha256.Sum256(body)
}

// WrittenHash returns the hash of the manifest that was applied last, by a file or by kubectl apply, as its author wrote it. It
// covers no defaults, so every release returns the same. For an object that was never applied, or is too large for the annotation, it
// is Hash.
func WrittenHash(obj Object) [32]byte {
	var written map[string]any
	text := obj.GetAnnotations()[corev1.LastAppliedConfigAnnotation]
	if text == "" || kjson.UnmarshalCaseSensitivePreserveInts([]byte(text), &written) != nil {
		return Hash(obj)
	}
	canonical, err := json.Marshal(written)
	if err != nil {
		panic(fmt.Sprintf("manifest: cannot encode %s: %v", RefOf(obj), err)) // it has just been decoded
	}
	return sha256.Sum256(canonical)
}

// AppliedHash returns the hash of the last applied manifest with its defaults, regardless of later changes to the object. For an object
// that was never applied it equals Hash. The first release identifies content by this hash.
func AppliedHash(obj Object) [32]byte {
	text := obj.GetAnnotations()[corev1.LastAppliedConfigAnnotation]
	applied := kindOf(obj).new()
	if text == "" || kjson.UnmarshalCaseSensitivePreserveInts([]byte(text), applied) != nil {
		return Hash(obj)
	}
	return Hash(applied)
}

// toBodyMap returns the object as JSON maps, which encoding/json writes with sorted keys.
func toBodyMap(obj Object) (map[string]any, error) {
	k := kindOf(obj)
	content, err := runtime.DefaultUnstructuredConverter.ToUnstructured(obj)
	if err != nil {
		return nil, fmt.Errorf("cannot encode %s: %w", RefOf(obj), err)
	}
	content["apiVersion"], content["kind"] = k.gv.String(), k.name
	delete(content, "status")
	metadata := ensureMap(content, "metadata")
	for _, name := range []string{"uid", "resourceVersion", "generation", "selfLink", "deletionTimestamp", "deletionGracePeriodSeconds"} {
		delete(metadata, name)
	}
	if metadata["creationTimestamp"] == nil {
		delete(metadata, "creationTimestamp")
	}
	return content, nil
}

// ensureMap returns the map under a key, and creates it if necessary.
func ensureMap(parent map[string]any, key string) map[string]any {
	m, _ := parent[key].(map[string]any)
	if m == nil {
		m = map[string]any{}
		parent[key] = m
	}
	return m
}

// SameSpec reports whether two versions of a DaemonSet or Job have the same spec.
func SameSpec(a, b Object) bool {
	if was, ok := a.(*batchv1.Job); ok {
		is, both := b.(*batchv1.Job)
		return both && apiequality.Semantic.DeepEqual(was.Spec, is.Spec)
	}
	was, ok := a.(*appsv1.DaemonSet)
	is, both := b.(*appsv1.DaemonSet)
	return ok && both && apiequality.Semantic.DeepEqual(was.Spec, is.Spec)
}
