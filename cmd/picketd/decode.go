package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/text/plaintext"
)

// document is a parsed configuration file: its values, their lines, and its errors. viper's own reader would lose the lines, the case
// of the keys and the dots in them, and accept unknown and duplicate keys silently.
type document struct {
	values   map[string]any // by key.name; of key.kind
	lines    map[string]int // by key.name, also "node.taints[0]" and "node.labels[disktype]"
	problems []finding
}

// finding is an error in a file. Line 0 means the whole file; key "" means that the line is not valid YAML.
type finding struct {
	line      int
	key, text string
	unknown   bool // this release does not have the key
}

// decode reads a configuration file. A key without a value counts as not given.
func decode(data []byte) document {
	d := document{values: map[string]any{}, lines: map[string]int{}}
	decoder := yaml.NewDecoder(bytes.NewReader(data))
	var root, more yaml.Node
	if err := decoder.Decode(&root); err != nil {
		if !errors.Is(err, io.EOF) {
			d.problems = append(d.problems, syntaxError(data, err))
		}
		return d
	}
	switch err := decoder.Decode(&more); {
	case err == nil:
		d.addError(more.Line, "", "a second YAML document starts here; the configuration must be a single document")
	case !errors.Is(err, io.EOF):
		d.problems = append(d.problems, syntaxError(data, err))
		return d
	}
	d.decodeSection(root.Content[0], reflect.TypeFor[agent.Config](), "")
	return d
}

var yamlError = regexp.MustCompile(`^yaml: (?:line (\d+): )?`)

// syntaxError returns where the file is not valid YAML.
func syntaxError(data []byte, err error) finding {
	f := finding{text: "is not valid YAML: " + yamlError.ReplaceAllString(err.Error(), "")}
	if m := yamlError.FindStringSubmatch(err.Error()); m != nil {
		f.line, _ = strconv.Atoi(m[1])
	}
	if line, slip := manifest.Slip(plaintext.Decode(data), f.line); slip != "" {
		return finding{line: line, text: slip}
	}
	return f
}

// maxProblems limits the problems that are reported for one file.
const maxProblems = 100

func (d *document) addError(line int, key, format string, args ...any) {
	switch {
	case len(d.problems) > maxProblems:
		return
	case len(d.problems) == maxProblems:
		line, key, format, args = 0, "", "too many problems; only the first %d are shown", []any{maxProblems}
	}
	d.problems = append(d.problems, finding{line: line, key: key, text: fmt.Sprintf(format, args...)})
}

func (d *document) addUnknownKey(line int, key, hint string) {
	d.addError(line, key, "unknown key%s", hint)
	if len(d.problems) <= maxProblems {
		d.problems[len(d.problems)-1].unknown = true
	}
}

// decodeSection decodes a mapping whose keys are the fields of t.
func (d *document) decodeSection(n *yaml.Node, t reflect.Type, prefix string) {
	in := func(name string) string { return prefix + name }
	entries, ok := d.decodeMapping(n, strings.TrimSuffix(prefix, "."), "a mapping", in)
	if !ok {
		return
	}
	for _, e := range entries {
		name := in(e.name)
		field, known := fieldNamed(t, e.name)
		if !known {
			d.addUnknownKey(e.line, name, suggestKey(e.name, t, prefix))
			continue
		}
		d.lines[name] = e.line
		if field.Type.Kind() == reflect.Struct {
			d.decodeSection(e.value, field.Type, name+".")
			continue
		}
		if value := d.decodeValue(e.value, field.Type, name); value != nil {
			d.values[name] = value
		}
	}
}

type entry struct {
	name  string
	line  int
	value *yaml.Node
}

// decodeMapping returns the entries of a mapping, without the repeated ones, which it reports as errors. in returns an entry's name for
// errors. null has no entries.
func (d *document) decodeMapping(n *yaml.Node, name, want string, in func(name string) string) ([]entry, bool) {
	n = resolveAlias(n)
	switch {
	case isNull(n):
		return nil, true
	case n.Kind != yaml.MappingNode:
		d.addError(n.Line, name, "is %s, not %s", describeNode(n), want)
		return nil, false
	}
	var entries []entry
	first := map[string]int{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		k := resolveAlias(n.Content[i])
		e := entry{name: k.Value, line: n.Content[i].Line, value: n.Content[i+1]}
		switch line, again := first[e.name]; {
		case k.Kind != yaml.ScalarNode:
			d.addError(e.line, name, "has %s as a key", describeNode(k))
		case again && resolveAlias(e.value).Kind == yaml.MappingNode:
			d.addError(e.line, in(e.name), "is already set in line %d: merge the two sections", line)
		case again:
			d.addError(e.line, in(e.name), "is already set in line %d: remove one of the two", line)
		default:
			first[e.name] = e.line
			entries = append(entries, e)
		}
	}
	return entries, true
}

// decodeValue decodes the value of a key that is not a section; nil if it is null or wrong.
func (d *document) decodeValue(n *yaml.Node, kind reflect.Type, name string) any {
	n = resolveAlias(n)
	switch {
	case isNull(n):
		return nil
	case isStructured(kind):
		return d.decodeStructured(n, kind, name).Interface()
	case kind.Kind() == reflect.Slice:
		return d.decodeList(n, name)
	case kind.Kind() == reflect.Map:
		return d.decodePairs(n, name)
	}
	want := "a single value"
	if kind == reflect.TypeFor[time.Duration]() {
		want = "a duration such as 72h"
	}
	text, ok := d.decodeScalar(n, name, want)
	if !ok {
		return nil
	}
	value, err := key{kind: kind}.parse(text)
	if err != nil {
		d.addError(n.Line, name, "%v", err)
		return nil
	}
	return value
}

// decodeStructured decodes a list of sections.
func (d *document) decodeStructured(n *yaml.Node, kind reflect.Type, name string) reflect.Value {
	list := reflect.Zero(kind)
	if n.Kind != yaml.SequenceNode {
		d.addError(n.Line, name, "is %s, not a list", describeNode(n))
		return list
	}
	for i, node := range n.Content {
		at, item := fmt.Sprintf("%s[%d]", name, i), reflect.New(kind.Elem()).Elem()
		d.lines[at] = node.Line
		entries, _ := d.decodeMapping(node, at, "a mapping", func(key string) string { return at + "." + key })
		for _, e := range entries {
			field, known := fieldNamed(item.Type(), e.name)
			if !known { // unlike an unknown section, it is never ignored: it might restrict a rule
				d.addError(e.line, at+"."+e.name, "unknown key%s", suggestKey(e.name, item.Type(), ""))
			} else if value := d.decodeValue(e.value, field.Type, at+"."+e.name); value != nil {
				item.FieldByIndex(field.Index).Set(reflect.ValueOf(value))
			}
		}
		list = reflect.Append(list, item)
	}
	return list
}

// decodeScalar returns a value exactly as it was written: in `version: 1.10` the last digit must not be lost.
func (d *document) decodeScalar(n *yaml.Node, name, want string) (string, bool) {
	if n.Kind != yaml.ScalarNode {
		d.addError(n.Line, name, "is %s, not %s", describeNode(n), want)
		return "", false
	}
	return n.Value, true
}

func (d *document) decodeList(n *yaml.Node, name string) any {
	if n.Kind != yaml.SequenceNode {
		hint := ""
		if n.Kind == yaml.ScalarNode {
			hint = fmt.Sprintf(": write [%q]", n.Value)
		}
		d.addError(n.Line, name, "is %s, not a list%s", describeNode(n), hint)
		return nil
	}
	var values []string
	for i, item := range n.Content {
		at := fmt.Sprintf("%s[%d]", name, i)
		d.lines[at] = item.Line
		item = resolveAlias(item)
		if isNull(item) {
			d.addError(item.Line, at, "is empty")
		} else if text, ok := d.decodeScalar(item, at, "a single value"); ok {
			values = append(values, text)
		}
	}
	return values
}

func (d *document) decodePairs(n *yaml.Node, name string) any {
	in := func(label string) string { return fmt.Sprintf("%s[%s]", name, label) }
	entries, ok := d.decodeMapping(n, name, "a mapping such as {disktype: ssd}", in)
	if !ok {
		return nil
	}
	var values map[string]string
	for _, e := range entries {
		at := in(e.name)
		d.lines[at] = e.line
		text, value := "", resolveAlias(e.value)
		if !isNull(value) {
			text, ok = d.decodeScalar(value, at, "a single value")
			if !ok {
				continue
			}
		}
		if values == nil {
			values = map[string]string{}
		}
		values[e.name] = text
	}
	return values
}

// resolveAlias follows an alias. An alias can contain itself, but that does no harm, because no type of the configuration is
// recursive.
func resolveAlias(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

func describeNode(n *yaml.Node) string {
	switch n.Kind {
	case yaml.MappingNode:
		return "a mapping"
	case yaml.SequenceNode:
		return "a list"
	}
	return fmt.Sprintf("%q", n.Value)
}

func fieldNamed(t reflect.Type, name string) (reflect.StructField, bool) {
	for f := range t.Fields() {
		if f.Tag.Get("yaml") == name && name != "-" {
			return f, true
		}
	}
	return reflect.StructField{}, false
}
