// Package overrides renders the pod of a host from a pod template that has the annotations picket.io/overrides or picket.io/from-node.
// It is pure: equal templates and labels give equal pods on all hosts.
//
// Overrides are numbered from 1, in the order of the annotation. The number 0 stands for the template without an override.
package overrides

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

const (
	// Annotation, on a pod template, is a YAML list of selectors with patches. A host's pod gets the patch of the first selector that
	// matches the labels of its Node.
	Annotation = "picket.io/overrides"
	// AnnotationFromNode, on a pod template, lists the labels and annotations that are copied from a Node to its pod.
	AnnotationFromNode = "picket.io/from-node"
)

// Set holds the parsed annotations of one template. It is immutable. A nil Set has no overrides and no keys.
type Set struct {
	overrides []override
	fromNode  []string
}

type override struct {
	name     string
	nodes    string
	selector labels.Selector
	patch    []byte // JSON, for a PodSpec
}

// Used reports whether the annotations of a template include one of the two annotations.
func Used(annotations map[string]string) bool {
	_, hasOverrides := annotations[Annotation]
	_, hasFromNode := annotations[AnnotationFromNode]
	return hasOverrides || hasFromNode
}

// Parse parses the annotations of a template, and returns nil if it has neither. The error is an Errors. Whether a patch fits the
// template is checked by Render.
func Parse(template *corev1.PodTemplateSpec) (*Set, error) {
	if !Used(template.Annotations) {
		return nil, nil
	}
	list, errs := parseListCached(template.Annotations[Annotation])
	keys, keyErrs := parseFromNode(&template.ObjectMeta)
	errs = append(errs, keyErrs...)
	if len(errs) > 0 {
		return nil, errs
	}
	return &Set{overrides: list, fromNode: keys}, nil
}

// Len returns the number of overrides.
func (s *Set) Len() int {
	if s == nil {
		return 0
	}
	return len(s.overrides)
}

// Match returns the number of the first override that selects a Node with these labels, or 0.
func (s *Set) Match(nodeLabels map[string]string) int {
	for i := range s.Len() {
		if s.overrides[i].selector.Matches(labels.Set(nodeLabels)) {
			return i + 1
		}
	}
	return 0
}

// Name returns the name of override i, or its selector if it has no name. It returns "" if there is no such override.
func (s *Set) Name(i int) string {
	if i < 1 || i > s.Len() || s.overrides[i-1].name == "" {
		return s.Selector(i)
	}
	return s.overrides[i-1].name
}

// Selector returns the selector of override i as it is written, or "" if there is no such override.
func (s *Set) Selector(i int) string {
	if i < 1 || i > s.Len() {
		return ""
	}
	return s.overrides[i-1].nodes
}

// Patch returns the JSON of the patch of override i, which must exist. The caller must not change it.
func (s *Set) Patch(i int) []byte { return s.overrides[i-1].patch }

// Error is a mistake in one of the two annotations.
type Error struct {
	Annotation string
	Path       string // in the annotation's YAML, such as "[0].spec.containers[1].name"; may be empty
	Line       int    // in the annotation's value; set only if Path cannot locate the mistake
	Text       string
}

func (e Error) Error() string {
	if e.Line > 0 {
		return fmt.Sprintf("%s%s: line %d: %s", e.Annotation, e.Path, e.Line, e.Text)
	}
	return e.Annotation + e.Path + ": " + e.Text
}

// Errors lists the mistakes in a template's annotations. Its message has only the first, because it may be sent to other hosts.
type Errors []Error

func (e Errors) Error() string {
	if len(e) > 1 {
		return fmt.Sprintf("%v (and %d more)", e[0], len(e)-1)
	}
	return e[0].Error()
}

func (e *Errors) add(path, format string, args ...any) {
	*e = append(*e, Error{Annotation: Annotation, Path: path, Text: strings.TrimSpace(fmt.Sprintf(format, args...))})
}

// entryPath returns the path of override i in the annotation.
func entryPath(i int) string { return fmt.Sprintf("[%d]", i-1) }
