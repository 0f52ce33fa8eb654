package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"sigs.k8s.io/structured-merge-diff/v7/fieldpath"
	"sigs.k8s.io/structured-merge-diff/v7/typed"

	"github.com/picketd/picket/agent/api/internal/merge"
	"github.com/picketd/picket/internal/manifest"
)

// MergeResult is the result of merging two concurrent writes of an object, for example from both sides of a network partition.
type MergeResult struct {
	Object manifest.Object
	// Clashes are the fields that both versions changed to different values. They keep the winner's value.
	Clashes []Clash
}

// Clash is a field that two versions of an object changed to different values.
type Clash struct {
	Field string // .spec.template.spec.containers[name="web"].image
	// Back is a strategic merge patch that restores the losing value; nil if there is no such patch.
	Back []byte

	path fieldpath.Path
}

// Same reports whether the field is equal in two versions of the object.
func (c Clash) Same(a, b manifest.Object) bool {
	different, err := changedFields(a, b)
	return err == nil && !merge.Overlaps(c.path, different)
}

func changedFields(a, b manifest.Object) ([]fieldpath.Path, error) {
	converter, err := converterFor(a.GetObjectKind().GroupVersionKind())
	if err != nil {
		return nil, err
	}
	one, _, errA := toTyped(converter, a)
	other, _, errB := toTyped(converter, b)
	if err := errors.Join(errA, errB); err != nil {
		return nil, err
	}
	return merge.ChangedFields(one, other)
}

// MergeConflict performs a three-way merge of two concurrent writes: it applies the changes from base to lost to winner. Fields are
// compared as in server-side apply; a list item counts as one field, unless it is a container. The result is deterministic. It returns an
// error if the changes cannot be combined.
func MergeConflict(base, lost, winner manifest.Object) (MergeResult, error) {
	converter, err := converterFor(winner.GetObjectKind().GroupVersionKind())
	if err != nil {
		return MergeResult{}, err
	}
	lost, winner = withoutObsoleteRollback(base, lost, winner), withoutObsoleteRollback(base, winner, lost)
	var three [3]*typed.TypedValue
	var applied [3]string
	for i, object := range []manifest.Object{base, lost, winner} {
		three[i], applied[i], err = toTyped(converter, object)
		if err != nil {
			return MergeResult{}, err
		}
	}
	m, err := merge.ThreeWay(three[0], three[1], three[2])
	if err != nil {
		return MergeResult{}, err
	}
	p := MergeResult{}
	p.Object, err = fromTyped(converter, m.Value, winner)
	if err != nil {
		return MergeResult{}, err
	}
	text, err := mergeLastApplied(converter, applied)
	if err != nil {
		return MergeResult{}, err
	}
	if text != "" {
		annotations := maps.Clone(p.Object.GetAnnotations())
		if annotations == nil {
			annotations = map[string]string{}
		}
		annotations[corev1.LastAppliedConfigAnnotation] = text
		p.Object.SetAnnotations(annotations)
	}
	p.Object.SetManagedFields(merge.TransferManagedFields(lost.GetManagedFields(), winner.GetManagedFields(), m.Merged))
	for _, field := range m.Conflicts {
		clash := Clash{Field: field.String(), path: field}
		if back, err := merge.Copy(m.Value, three[1], []fieldpath.Path{field}); err == nil {
			clash.Back = patchBetween(m.Value, back, winner)
		}
		p.Clashes = append(p.Clashes, clash)
	}
	return p, nil
}

func converterFor(gvk schema.GroupVersionKind) (managedfields.TypeConverter, error) {
	types, ok := fieldTypes[gvk.GroupVersion()]
	if !ok {
		return nil, fmt.Errorf("%s is not served", gvk.GroupVersion())
	}
	return types()
}

// toTyped returns the user-written fields of an object and, separately, the last-applied annotation, which is merged on its own.
func toTyped(converter managedfields.TypeConverter, o manifest.Object) (_ *typed.TypedValue, applied string, err error) {
	o = o.DeepCopyObject().(manifest.Object)
	manifest.Default(o)
	body, err := manifest.Encode(o)
	if err != nil {
		return nil, "", err
	}
	content := map[string]any{}
	if err := json.Unmarshal(body, &content); err != nil {
		return nil, "", err
	}
	metadata, _ := content["metadata"].(map[string]any)
	delete(metadata, "creationTimestamp")
	delete(metadata, "managedFields")
	if annotations, ok := metadata["annotations"].(map[string]any); ok {
		delete(annotations, corev1.LastAppliedConfigAnnotation)
	}
	value, err := converter.ObjectToTyped(&unstructured.Unstructured{Object: content}, typed.AllowDuplicates)
	return value, o.GetAnnotations()[corev1.LastAppliedConfigAnnotation], err
}

// fromTyped converts a typed value to an object. It copies the fields that only the server writes from like.
func fromTyped(converter managedfields.TypeConverter, value *typed.TypedValue, like manifest.Object) (manifest.Object, error) {
	content, err := contentOf(converter, value)
	if err != nil {
		return nil, err
	}
	body, err := json.Marshal(content)
	if err != nil {
		return nil, err
	}
	o, err := manifest.DecodeBody(body)
	if err != nil {
		return nil, err
	}
	o.SetUID(like.GetUID())
	o.SetCreationTimestamp(like.GetCreationTimestamp())
	o.SetGeneration(like.GetGeneration())
	o.SetResourceVersion(like.GetResourceVersion())
	return o, nil
}

func contentOf(converter managedfields.TypeConverter, value *typed.TypedValue) (map[string]any, error) {
	object, err := converter.TypedToObject(value)
	if err != nil {
		return nil, err
	}
	content, err := runtime.DefaultUnstructuredConverter.ToUnstructured(object)
	deleteFields(content, func(_ string, value any) bool { return value == nil })
	return content, err
}

// deleteFields recursively deletes the map entries for which drop returns true.
func deleteFields(v any, drop func(name string, value any) bool) {
	switch v := v.(type) {
	case map[string]any:
		maps.DeleteFunc(v, drop)
		for _, value := range v {
			deleteFields(value, drop)
		}
	case []any:
		for _, value := range v {
			deleteFields(value, drop)
		}
	}
}

// mergeLastApplied merges the last-applied annotations, so that the next `kubectl apply` can detect removed fields.
func mergeLastApplied(converter managedfields.TypeConverter, texts [3]string) (string, error) {
	base, lost, winner := texts[0], texts[1], texts[2]
	switch {
	case lost == base || lost == winner:
		return winner, nil
	case winner == base:
		return lost, nil
	case base == "" || lost == "" || winner == "":
		return winner, nil
	}
	var three [3]*typed.TypedValue
	for i, text := range texts {
		content := map[string]any{}
		err := json.Unmarshal([]byte(text), &content)
		if err == nil {
			three[i], err = converter.ObjectToTyped(&unstructured.Unstructured{Object: content}, typed.AllowDuplicates)
		}
		if err != nil {
			return winner, nil //nolint:nilerr // the annotation may hold arbitrary text
		}
	}
	m, err := merge.ThreeWay(three[0], three[1], three[2])
	if err != nil {
		return winner, nil //nolint:nilerr // the object itself can be merged all the same
	}
	content, err := contentOf(converter, m.Value)
	if err != nil {
		return "", err
	}
	text, err := json.Marshal(content)
	return string(text) + "\n", err
}

// patchBetween returns the strategic merge patch from one value to another; nil when there is none.
func patchBetween(from, to *typed.TypedValue, like manifest.Object) []byte {
	before, err := json.Marshal(from.AsValue().Unstructured())
	if err != nil {
		return nil
	}
	after, err := json.Marshal(to.AsValue().Unstructured())
	if err != nil {
		return nil
	}
	patch, err := strategicpatch.CreateTwoWayMergePatch(before, after, like)
	content := map[string]any{}
	if err != nil || json.Unmarshal(patch, &content) != nil {
		return nil
	}
	// These directives list every item, which would make the patch too long.
	deleteFields(content, func(name string, _ any) bool { return strings.HasPrefix(name, "$setElementOrder") })
	patch, _ = json.Marshal(content)
	return patch
}

// SameField is like Clash.Same, for a clash of which only Clash.Field is known.
func SameField(field string, a, b manifest.Object) bool {
	different, err := changedFields(a, b)
	return err == nil && !slices.ContainsFunc(different, func(path fieldpath.Path) bool {
		return isWithin(path.String(), field) || isWithin(field, path.String())
	})
}

func isWithin(field, parent string) bool {
	rest, ok := strings.CutPrefix(field, parent)
	return ok && (rest == "" || rest[0] == '.' || rest[0] == '[')
}
