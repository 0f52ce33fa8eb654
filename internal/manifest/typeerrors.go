package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation/field"
	kjson "sigs.k8s.io/json"
)

// typeError is a value that does not fit its field.
type typeError struct{ field, text string }

// findTypeErrors compares JSON with the Go type that it failed to decode into, and returns every value that does not fit. The decoder
// itself stops at the first and often cannot name its path.
func findTypeErrors(raw []byte, obj any) []typeError {
	var found []typeError
	walkType(raw, reflect.TypeOf(obj).Elem(), nil, &found)
	return found
}

var unmarshaler = reflect.TypeFor[json.Unmarshaler]()

func walkType(raw []byte, t reflect.Type, path *field.Path, found *[]typeError) {
	raw = bytes.TrimSpace(raw)
	if len(raw) == 0 || string(raw) == "null" {
		return
	}
	switch {
	case t.Kind() == reflect.Pointer:
		walkType(raw, t.Elem(), path, found)
	case isLeaf(t) || t == reflect.TypeFor[[]byte]():
		tryValue(raw, t, path, found)
	case t.Kind() == reflect.Struct:
		walkStruct(raw, t, path, found)
	case t.Kind() == reflect.Slice:
		var items []json.RawMessage
		if json.Unmarshal(raw, &items) != nil {
			*found = append(*found, typeError{path.String(), "must be a list, not " + describeValue(raw)})
			return
		}
		for i, item := range items {
			walkType(item, t.Elem(), path.Index(i), found)
		}
	case t.Kind() == reflect.Map:
		fields := rawFields(raw, path, found)
		for _, name := range sortedKeys(fields) {
			walkType(fields[name], t.Elem(), path.Key(name), found)
		}
	default:
		tryValue(raw, t, path, found)
	}
}

func walkStruct(raw []byte, t reflect.Type, path *field.Path, found *[]typeError) {
	fields := rawFields(raw, path, found)
	for _, name := range sortedKeys(fields) {
		if ft, ok := fieldByJSON(t, name); ok {
			walkType(fields[name], ft, path.Child(name), found)
		}
	}
}

func rawFields(raw []byte, path *field.Path, found *[]typeError) map[string]json.RawMessage {
	var m map[string]json.RawMessage
	if json.Unmarshal(raw, &m) != nil {
		name := path.String()
		if path == nil {
			name = ""
		}
		*found = append(*found, typeError{name, "must be an object, not " + describeValue(raw)})
		return nil
	}
	return m
}

func fieldByJSON(t reflect.Type, name string) (reflect.Type, bool) {
	for i := range t.NumField() {
		f := t.Field(i)
		tag, opts, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous && (tag == "" || strings.Contains(opts, "inline")) {
			if ft, ok := fieldByJSON(f.Type, name); ok {
				return ft, true
			}
		} else if tag == name {
			return f.Type, true
		}
	}
	return nil, false
}

func tryValue(raw []byte, t reflect.Type, path *field.Path, found *[]typeError) {
	err := kjson.UnmarshalCaseSensitivePreserveInts(raw, reflect.New(t).Interface())
	if err == nil {
		return
	}
	text := err.Error()
	if _, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		text = fmt.Sprintf("must be %s, not %s", describeType(t), describeValue(raw))
		if t.Kind() == reflect.String {
			text += quotingHint(raw)
		}
	} else if s := strings.Trim(string(raw), `"`); len(s) <= 100 && t.Kind() != reflect.Slice {
		text = fmt.Sprintf("Invalid value: %q: %s", s, text)
	}
	*found = append(*found, typeError{path.String(), text})
}

func quotingHint(raw []byte) string {
	if raw[0] == 't' || raw[0] == 'f' {
		return "; put the value in quotes (YAML also treats y, yes, on, n, no and off as booleans)"
	}
	return "; put the value in quotes"
}

func describeType(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Bool:
		return "true or false"
	case reflect.String:
		return "a string"
	case reflect.Int32, reflect.Int64, reflect.Int:
		return "an integer"
	case reflect.Slice:
		return "base64 text"
	}
	return "a " + t.Name()
}

// describeValue returns the type of a JSON value. It never quotes the value, which may be a password: errors in manifest files appear in
// the log and in the Node's conditions.
func describeValue(raw []byte) string {
	if len(raw) == 0 {
		return "nothing"
	}
	switch raw[0] {
	case '{':
		return "an object"
	case '[':
		return "a list"
	case '"':
		return "a string"
	case 't', 'f':
		return "a boolean"
	}
	return "a number"
}
