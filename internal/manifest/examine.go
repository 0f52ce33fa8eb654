package manifest

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/internal/spec/podspec"
)

// Warnings lists the fields that are set but not honoured. obj may be as its author wrote it, or defaulted.
func Warnings(obj Object) []Warning {
	switch o := obj.(type) {
	case *corev1.Pod:
		_, warnings := checkPodSupport(o)
		return warnings
	case *corev1.Event, *coordinationv1.Lease: // programs write them every few seconds
		return nil
	}
	var warnings []Warning
	k := kindOf(obj)
	if k.inert {
		warnings = []Warning{{Ref: RefOf(obj), Field: "kind", Text: "a " + k.name + " has no effect in picket: " + hints[k.name]}}
	}
	return append(warnings, k.funcs.warningsOf(obj)...)
}

func configMapWarnings(c *corev1.ConfigMap) []Warning {
	if c.Name != podspec.RootCAConfigMap {
		return nil
	}
	return []Warning{{Ref: RefOf(c), Field: "metadata.name", Text: "this ConfigMap can hide the CA of each host's pod API from the pods that mount it " +
		"by name: delete it, unless they need its content"}}
}

func daemonSetWarnings(ds *appsv1.DaemonSet) []Warning {
	_, warnings := checkSupport(ds)
	return warnings
}

// checkSupport checks every field that is set against the rules in support.go.
func checkSupport(ds *appsv1.DaemonSet) (field.ErrorList, []Warning) {
	e := supportChecker{pod: &ds.Spec.Template.Spec, ref: RefOf(ds)}
	e.checkStruct(reflect.ValueOf(*ds), "", nil)
	return e.refused, e.warnings
}

type supportChecker struct {
	pod      *corev1.PodSpec
	ref      Ref
	refused  field.ErrorList
	warnings []Warning
}

// checkStruct checks the fields of a struct. pattern is the path with "[]" for indexes, as in the rules.
func (e *supportChecker) checkStruct(v reflect.Value, pattern string, path *field.Path) {
	t := v.Type()
	for i := range t.NumField() {
		name, inline := jsonName(t.Field(i))
		switch {
		case inline:
			e.checkStruct(v.Field(i), pattern, path)
		case name != "" && !v.Field(i).IsZero():
			e.checkField(v, v.Field(i), joinPath(pattern, name), path.Child(name))
		}
	}
}

// jsonName returns a field's name in a manifest. inline is true for embedded structs.
func jsonName(f reflect.StructField) (name string, inline bool) {
	name, opts, _ := strings.Cut(f.Tag.Get("json"), ",")
	if name == "-" {
		return "", false
	}
	return name, f.Anonymous && (name == "" || strings.Contains(opts, "inline"))
}

// checkField applies the rules to a field that is set, and checks the fields below it unless a rule covers them.
func (e *supportChecker) checkField(parent, v reflect.Value, pattern string, path *field.Path) {
	v = reflect.Indirect(v)
	if (v.Kind() == reflect.Slice && v.Len() == 0) || (v.Kind() == reflect.Map && v.Len() == 0) {
		return
	}
	for _, r := range rules[pattern] {
		if r.subtree || r.verdict == forbidden {
			return
		}
		if r.verdict == honoured || (r.when != nil && !r.when(fieldValue{v.Interface(), parent.Interface(), e.pod})) {
			continue
		}
		if r.key == nil {
			e.report(r, path)
			return
		}
		for _, key := range stringKeys(v) {
			if r.key(key) {
				e.report(r, path.Key(key))
			}
		}
	}
	switch {
	case v.Kind() == reflect.Struct && !isLeaf(v.Type()):
		e.checkStruct(v, pattern, path)
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Struct:
		for i := range v.Len() {
			e.checkStruct(v.Index(i), pattern+"[]", path.Index(i))
		}
	}
}

func stringKeys(m reflect.Value) []string {
	keys := make([]string, 0, m.Len())
	for _, key := range m.MapKeys() {
		keys = append(keys, key.String())
	}
	slices.Sort(keys)
	return keys
}

// isLeaf reports whether a manifest writes the struct as one value: quantities, times, IntOrString.
func isLeaf(t reflect.Type) bool { return reflect.PointerTo(t).Implements(unmarshaler) }

func (e *supportChecker) report(r rule, path *field.Path) {
	if r.verdict == refused {
		e.refused = append(e.refused, field.Forbidden(path, fmt.Sprintf("not supported: %s", r.text)))
		return
	}
	e.warnings = append(e.warnings, Warning{Ref: e.ref, Field: path.String(), Text: r.text})
}
