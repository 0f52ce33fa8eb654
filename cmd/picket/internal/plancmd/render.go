package plancmd

import (
	"errors"
	"maps"
	"reflect"
	"regexp"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/cmd/picket/internal/redact"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// bookkeeping are the annotations that no user writes. The first repeats all values of the manifest.
var bookkeeping = []string{
	corev1.LastAppliedConfigAnnotation, appsv1.DeprecatedTemplateGeneration, protect.AnnotationCopy, revisionmeta.AnnotationSkipped,
}

// secrecy says which values of an object a plan may show. A higher secrecy shows fewer values.
type secrecy int

const (
	showAll  secrecy = iota
	showData         // see publicPart
	showNothing
)

func (f file) secrecyOf(kind string) secrecy {
	switch {
	case kind == manifest.KindSecret:
		return showNothing
	case !f.Confidential:
		return showAll
	case kind == manifest.KindConfigMap && f.ShowConfigMaps, kind == manifest.KindDaemonSet && f.ShowDaemonSets:
		return showData
	}
	return showNothing
}

// hide masks the values of an object's fields that the secrecy does not allow. See mask for the other arguments.
func (s secrecy) hide(fields, other map[string]any, differs string) any {
	switch s {
	case showAll:
		return fields
	case showData:
		return mask(fields, other, publicPart(fields), differs)
	}
	return mask(fields, other, nil, differs)
}

// publicPart returns the data of a ConfigMap, or the spec of a DaemonSet without its credentials. It omits the metadata, because an
// annotation can have a copy or a checksum of other values.
func publicPart(fields map[string]any) map[string]any {
	spec, _ := runtime.DeepCopyJSONValue(fields["spec"]).(map[string]any)
	redact.New().Object(spec)
	dropFreeText(spec, false)
	return map[string]any{"data": fields["data"], "binaryData": fields["binaryData"], "spec": spec}
}

// plainWord matches a flag, a short word or a number, and a flag with such a value.
var plainWord = regexp.MustCompile(`^(-[a-zA-Z]|--[a-z][a-z.-]*|(--[a-z][a-z.-]*=|/)?([a-z]{1,7}|\d{1,5}[a-z]{0,2}))$`)

// freeTextFields are the fields in which a credential can have any form.
var freeTextFields = map[string]bool{"command": true, "args": true, "httpGet": true}

// dropFreeText removes all but plain words from freeTextFields.
func dropFreeText(tree any, isFreeText bool) any {
	switch tree := tree.(type) {
	case map[string]any:
		for key, value := range tree {
			tree[key] = dropFreeText(value, isFreeText || freeTextFields[key])
		}
	case []any:
		for i, value := range tree {
			tree[i] = dropFreeText(value, isFreeText)
		}
	case string:
		if isFreeText && !plainWord.MatchString(tree) {
			return nil
		}
	}
	return tree
}

// render returns two versions of an object as YAML. current is nil for a new object.
func render(current, merged manifest.Object, s secrecy) (before, after string, err error) {
	was, wasErr := fieldsOf(current)
	is, isErr := fieldsOf(merged)
	if err := errors.Join(wasErr, isErr); err != nil {
		return "", "", err
	}
	wasText, wasErr := yaml.Marshal(s.hide(was, is, "*** (before)"))
	isText, isErr := yaml.Marshal(s.hide(is, was, "*** (after)"))
	if current == nil {
		wasText = nil
	}
	return string(wasText), string(isText), errors.Join(wasErr, isErr)
}

// fieldsOf returns the fields that a manifest can change.
func fieldsOf(object manifest.Object) (map[string]any, error) {
	if object == nil {
		return nil, nil
	}
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(object)
	if err != nil {
		return nil, err
	}
	metadata, _ := fields["metadata"].(map[string]any)
	annotations, _ := metadata["annotations"].(map[string]any)
	deleteKeys(annotations, bookkeeping...)
	if len(annotations) == 0 {
		delete(metadata, "annotations")
	}
	deleteKeys(metadata, "name", "namespace", "uid", "resourceVersion", "generation", "creationTimestamp", "managedFields")
	if len(metadata) == 0 {
		delete(fields, "metadata")
	}
	deleteKeys(fields, "apiVersion", "kind", "status")
	return fields, nil
}

func deleteKeys(m map[string]any, keys ...string) {
	for _, key := range keys {
		delete(m, key)
	}
}

// mask returns a copy of a tree with only the values that public has in the same place. Of the rest, a value that the other tree does not
// have in the same place becomes differs.
func mask(tree, other, public any, differs string) any {
	switch tree := tree.(type) {
	case map[string]any:
		masked := maps.Clone(tree)
		for key, value := range tree {
			masked[key] = mask(value, fieldOf(other, key), fieldOf(public, key), differs)
		}
		return masked
	case []any:
		masked := make([]any, len(tree))
		for i, value := range tree {
			masked[i] = mask(value, itemOf(other, i), itemOf(public, i), differs)
		}
		return masked
	}

	switch {
	case public != nil && reflect.DeepEqual(tree, public):
		return tree
	case reflect.DeepEqual(tree, other):
		return "***"
	}
	return differs
}

func fieldOf(tree any, key string) any {
	fields, _ := tree.(map[string]any)
	return fields[key]
}

func itemOf(tree any, i int) any {
	list, _ := tree.([]any)
	if i >= len(list) {
		return nil
	}
	return list[i]
}
