package main

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/picketd/picket/agent"
)

// key is one key of the configuration: a field of agent.Config that is not a section.
type key struct {
	name  string // "api.listen": the key in the file, with its section, and the flag
	help  string
	field []int
	kind  reflect.Type // string, int, bool, time.Duration, []string, map[string]string or a list of structs
}

// keys are all keys, in the order of the struct.
var keys = keysOf(reflect.TypeFor[agent.Config](), "", nil)

func keysOf(t reflect.Type, prefix string, above []int) []key {
	var list []key
	for i := range t.NumField() {
		f := t.Field(i)
		name := f.Tag.Get("yaml")
		at := append(slices.Clone(above), i)
		switch {
		case name == "-":
		case f.Type.Kind() == reflect.Struct:
			list = append(list, keysOf(f.Type, prefix+name+".", at)...)
		default:
			list = append(list, key{name: prefix + name, help: f.Tag.Get("help"), field: at, kind: f.Type})
		}
	}
	return list
}

// envName returns the key's environment variable, "PICKET_API_LISTEN" for api.listen.
func (k key) envName() string {
	return "PICKET_" + strings.ToUpper(strings.ReplaceAll(k.name, ".", "_"))
}

func (k key) get(cfg *agent.Config) any {
	return reflect.ValueOf(cfg).Elem().FieldByIndex(k.field).Interface()
}

func (k key) set(cfg *agent.Config, value any) {
	reflect.ValueOf(cfg).Elem().FieldByIndex(k.field).Set(reflect.ValueOf(value))
}

// parse reads a value from a flag or the environment.
func (k key) parse(text string) (any, error) {
	switch k.kind {
	case reflect.TypeFor[time.Duration]():
		return parseDuration(text)
	case reflect.TypeFor[int]():
		return parseNumber(text)
	case reflect.TypeFor[bool]():
		return parseBool(text)
	case reflect.TypeFor[[]string]():
		return splitList(text), nil
	case reflect.TypeFor[map[string]string]():
		return parsePairs(text)
	}
	if isStructured(k.kind) {
		return parseStructured(k.kind, text)
	}
	return text, nil
}

// isStructured reports whether a key is a list of sections. Flags and variables have such a value in YAML.
func isStructured(kind reflect.Type) bool {
	return kind.Kind() == reflect.Slice && kind.Elem().Kind() == reflect.Struct
}

func parseStructured(kind reflect.Type, text string) (any, error) {
	var root yaml.Node
	if err := yaml.Unmarshal([]byte(text), &root); err != nil || len(root.Content) == 0 {
		return reflect.Zero(kind).Interface(), err
	}
	d := document{lines: map[string]int{}}
	value := d.decodeStructured(root.Content[0], kind, "")
	if len(d.problems) > 0 {
		return nil, errors.New(problem{finding: d.problems[0]}.String())
	}
	return value.Interface(), nil
}

// format is the opposite of parse.
func (k key) format(value any) string {
	switch v := value.(type) {
	case time.Duration:
		return shortDuration(v)
	case []string:
		return strings.Join(v, ",")
	case map[string]string:
		var parts []string
		for _, name := range slices.Sorted(maps.Keys(v)) {
			parts = append(parts, name+"="+v[name])
		}
		return strings.Join(parts, ",")
	}
	if isStructured(k.kind) && reflect.ValueOf(value).Len() == 0 {
		return ""
	}
	return fmt.Sprint(value)
}

func parseDuration(text string) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil {
		return 0, fmt.Errorf("%q is not a duration: write numbers with units, such as 72h or 1h30m", text)
	}
	return d, nil
}

func parseNumber(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil {
		return 0, fmt.Errorf("%q is not a whole number: write digits only, without a unit", text)
	}
	return n, nil
}

// parseBool also accepts YAML 1.1's spellings, which Ansible users write.
func parseBool(text string) (bool, error) {
	switch strings.ToLower(text) {
	case "true", "yes", "on", "1":
		return true, nil
	case "false", "no", "off", "0":
		return false, nil
	}
	return false, fmt.Errorf("%q is neither true nor false", text)
}

// shortDuration returns "72h" where time.Duration returns 72h0m0s.
func shortDuration(d time.Duration) string {
	text := d.String()
	for _, zero := range []string{"m0s", "h0m"} {
		if strings.HasSuffix(text, zero) {
			text = text[:len(text)-2]
		}
	}
	return text
}

// splitList splits text at commas; nil if there is nothing.
func splitList(text string) []string {
	var out []string
	for part := range strings.SplitSeq(text, ",") {
		part = strings.TrimSpace(part)
		if part != "" {
			out = append(out, part)
		}
	}
	return out
}

func parsePairs(text string) (map[string]string, error) {
	var out map[string]string
	for _, part := range splitList(text) {
		name, value, ok := strings.Cut(part, "=")
		if !ok {
			return nil, fmt.Errorf("%q is not key=value", part)
		}
		if out == nil {
			out = map[string]string{}
		}
		out[name] = value
	}
	return out, nil
}

// flagValue is a flag's text. It is parsed together with the other sources, so that all errors are shown at once.
type flagValue struct {
	key  key
	text string
	set  bool
}

func (f *flagValue) String() string { return f.text }

// Set keeps the last value; lists that are given several times are joined.
func (f *flagValue) Set(text string) error {
	if k := f.key.kind.Kind(); f.set && (k == reflect.Slice || k == reflect.Map) && !isStructured(f.key.kind) {
		text = f.text + "," + text
	}
	f.text, f.set = text, true
	return nil
}

// Type returns the name that --help shows for the value. It is never "int" or "bool": viper would convert a wrong value to zero.
func (f *flagValue) Type() string {
	switch {
	case f.key.kind == reflect.TypeFor[time.Duration]():
		return "duration"
	case f.key.kind.Kind() == reflect.Int:
		return "number"
	case f.key.kind.Kind() == reflect.Bool:
		return "true|false"
	case f.key.kind.Kind() == reflect.Slice:
		return "list"
	case f.key.kind.Kind() == reflect.Map:
		return "key=value,..."
	}
	return "string"
}
