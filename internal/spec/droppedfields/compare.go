package droppedfields

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// maxShift bounds how far from its position an item of a list is searched, so that the search is not quadratic.
const maxShift = 32

var (
	marshaler     = reflect.TypeFor[json.Marshaler]()
	managedFields = reflect.TypeFor[[]metav1.ManagedFieldsEntry]() // the server sets them, and they are expensive to compare
)

// missingIn returns the paths of the values that want sets, and that have lacks or has with another value.
func missingIn(have, want Object) []string {
	paths := missing(reflect.ValueOf(have), reflect.ValueOf(want))
	for i := range paths {
		paths[i] = strings.TrimPrefix(paths[i], ".")
	}
	return paths
}

// missing compares two values of one type, and returns relative paths; "" is the value itself. have is invalid if it is absent.
func missing(have, want reflect.Value) []string {
	have, want = reflect.Indirect(have), reflect.Indirect(want)
	switch {
	case !want.IsValid():
		return nil
	case isLeaf(want.Type()):
		if have.IsValid() && equalLeaves(have, want) {
			return nil
		}
		return []string{""}
	case !have.IsValid():
		have = reflect.Zero(want.Type())
	}
	switch want.Kind() {
	case reflect.Struct:
		return missingFields(have, want)
	case reflect.Map:
		return missingEntries(have, want)
	default:
		return missingItems(have, want)
	}
}

// isLeaf reports whether JSON has a single value for a type. That includes bytes, times and quantities.
func isLeaf(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Struct:
		return reflect.PointerTo(t).Implements(marshaler)
	case reflect.Slice:
		return t.Elem().Kind() == reflect.Uint8
	}
	return t.Kind() != reflect.Map
}

// equalLeaves ignores the precision that Kubernetes does not store either.
func equalLeaves(have, want reflect.Value) bool {
	switch want.Kind() {
	case reflect.Slice:
		return bytes.Equal(have.Bytes(), want.Bytes())
	case reflect.Struct, reflect.Interface:
	default:
		return have.Equal(want)
	}
	if q, ok := want.Interface().(resource.Quantity); ok {
		stored, rounded := have.Interface().(resource.Quantity), q
		rounded.RoundUp(resource.Milli)
		return stored.Cmp(rounded) == 0 || stored.Cmp(q) == 0
	}
	a, _ := json.Marshal(have.Interface()) // API types can always be encoded
	b, _ := json.Marshal(want.Interface())
	return bytes.Equal(a, b)
}

func missingFields(have, want reflect.Value) (paths []string) {
	for i := range want.NumField() {
		if want.Field(i).IsZero() || want.Field(i).Type() == managedFields {
			continue
		}
		for _, below := range missing(have.Field(i), want.Field(i)) {
			if name, _, _ := strings.Cut(want.Type().Field(i).Tag.Get("json"), ","); name != "" { // embedded structs have no name
				below = "." + name + below
			}
			paths = append(paths, below)
		}
	}
	return paths
}

func missingEntries(have, want reflect.Value) (paths []string) {
	for key, value := range want.Seq2() {
		for _, below := range missing(have.MapIndex(key), value) {
			paths = append(paths, "["+key.String()+"]"+below)
		}
	}
	slices.Sort(paths)
	return paths
}

// missingItems compares each item with the most similar item of have, because the server may add and reorder items.
func missingItems(have, want reflect.Value) (paths []string) {
	for i := range want.Len() {
		var same reflect.Value
		if i < have.Len() {
			same = have.Index(i)
		}
		fewest := missing(same, want.Index(i))
		for j := max(0, i-maxShift); len(fewest) > 0 && j < min(have.Len(), i+maxShift); j++ {
			if other := missing(have.Index(j), want.Index(i)); len(other) < len(fewest) {
				fewest = other
			}
		}
		for _, below := range fewest {
			paths = append(paths, fmt.Sprintf("[%d]%s", i, below))
		}
	}
	return paths
}
