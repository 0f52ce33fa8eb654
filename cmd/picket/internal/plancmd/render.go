package plancmd

import (
	"errors"
	"maps"
	"reflect"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/agent/manifest"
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
	showData         // of a ConfigMap, or the spec of a DaemonSet. The metadata stays hidden, because an annotation can have a copy or a checksum of other values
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
func (s secrecy) hide(fields, other map[string]any, differs string) map[string]any {
	shown := maps.Clone(fields)
	for name, value := range fields {
		isData := name == "data" || name == "binaryData" || name == "spec"
		if s == showNothing || (s == showData && !isData) {
			shown[name] = mask(value, other[name], differs)
		}
	}
	return shown
}

// render returns two versions of an object as YAML. current is nil for a new object.
func render(current, merged manifest.Object, s secrecy) (before, after string, err error) {
	was, wasErr := fieldsOf(current)
	is, isErr := fieldsOf(merged)
	if err := errors.Join(wasErr, isErr); err != nil {
		return "", "", err
	}
	was, is = s.hide(was, is, "*** (before)"), s.hide(is, was, "*** (after)")
	wasText, wasErr := yaml.Marshal(was)
	isText, isErr := yaml.Marshal(is)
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

// mask returns a copy of a tree without its values. A value that the other tree does not have in the same place becomes differs.
func mask(tree, other any, differs string) any {
	switch tree := tree.(type) {
	case map[string]any:
		others, _ := other.(map[string]any)
		masked := maps.Clone(tree)
		for key, value := range tree {
			masked[key] = mask(value, others[key], differs)
		}
		return masked
	case []any:
		list, _ := other.([]any)
		masked, others := make([]any, len(tree)), make([]any, len(tree))
		copy(others, list)
		for i, value := range tree {
			masked[i] = mask(value, others[i], differs)
		}
		return masked
	}
	if reflect.DeepEqual(tree, other) {
		return "***"
	}
	return differs
}
