package overrides

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	yamlv3 "go.yaml.in/yaml/v3"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"
)

const (
	maxOverrides = 250
	maxBytes     = 128 << 10 // of the annotation; all annotations of an object may have 256 KiB
	maxExpanded  = 4 * maxBytes
	maxSelector  = 4 << 10
)

const example = `"- {nodes: gpu=true, spec: {containers: [{name: agent, image: agent:cuda}]}}"`

func parseList(text string) ([]override, Errors) {
	entries, errs := decodeYAML(text)
	if len(entries) > maxOverrides {
		errs.add("", "has %d overrides, but at most %d are allowed; for a value that differs on each host, use %s", len(entries),
			maxOverrides, AnnotationFromNode)
		return nil, errs
	}
	list := make([]override, len(entries))
	names, selectors := map[string]int{}, map[string]int{}
	for i, entry := range entries {
		path := entryPath(i + 1)
		o := parseEntry(entry, path, &errs)
		list[i] = o
		if o.selector == nil {
			continue
		}
		name, selector := (&Set{overrides: list}).Name(i+1), canonical(o.selector)
		if first, found := selectors[selector]; found {
			errs.add(path+".nodes", "override %s has the same selector, and only the first match applies; merge the two overrides", entryPath(first))
		} else if first, found := names[name]; found {
			errs.add(path+".name", "override %s is also called %q; choose another name", entryPath(first), name)
		} else {
			names[name], selectors[selector] = i+1, i+1
		}
	}
	return list, errs
}

// canonical returns the same text for selectors that differ only in notation or order.
func canonical(selector labels.Selector) string {
	operators := strings.NewReplacer("==", "in", "!=", "notin", "=", "in")
	requirements, _ := selector.Requirements()
	var terms []string
	for _, r := range requirements {
		terms = append(terms, fmt.Sprintf("%s %s %q", r.Key(), operators.Replace(string(r.Operator())), r.Values().List()))
	}
	slices.Sort(terms)
	return strings.Join(slices.Compact(terms), ",")
}

func parseEntry(entry json.RawMessage, path string, errs *Errors) (o override) {
	var fields map[string]json.RawMessage
	if json.Unmarshal(entry, &fields) != nil {
		errs.add(path, "must have the keys nodes and spec, as in %s", example)
		return o
	}
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		if key != "name" && key != "nodes" && key != "spec" {
			errs.add(path+"."+key, "unknown key; an override has only name, nodes and spec, and the pod's fields belong under spec")
		}
	}
	if name, given := fields["name"]; given && (json.Unmarshal(name, &o.name) != nil || len(content.IsLabelValue(o.name)) > 0) {
		errs.add(path+".name", "must be a string of at most 63 letters, digits, '-', '_' or '.' that begins and ends with a letter or digit")
	}
	var err error
	o.nodes, o.selector, err = parseSelector(fields["nodes"])
	if err != nil {
		errs.add(path+".nodes", "%v", err)
	}
	o.patch = fields["spec"]
	if len(o.patch) == 0 || o.patch[0] != '{' {
		errs.add(path+".spec", "must be a patch for the pod's spec; for hosts that keep the template unchanged, write spec: {}")
	}
	return o
}

func parseSelector(raw json.RawMessage) (string, labels.Selector, error) {
	var text string
	if json.Unmarshal(raw, &text) != nil || strings.TrimSpace(text) == "" {
		return "", nil, errors.New(`must be a label selector as for -l, such as gpu=true or "!gpu"; to change all hosts, edit the template itself`)
	}
	if len(text) > maxSelector {
		return "", nil, fmt.Errorf("the selector is longer than %d KiB; give the hosts a common label, and select by that label", maxSelector>>10)
	}
	selector, err := labels.Parse(text)
	if err != nil {
		return "", nil, fmt.Errorf(`invalid selector: %w; write it as for -l, such as gpu=true or "rack in (a,b)"`, err)
	}
	return strings.Join(strings.Fields(text), " "), selector, nil
}

// decodeYAML converts the annotation as kubectl converts a manifest. An empty annotation is an empty list, so that charts can generate it.
func decodeYAML(text string) (entries []json.RawMessage, errs Errors) {
	if len(text) > maxBytes {
		errs.add("", "is larger than %d KiB; move long values to a ConfigMap", maxBytes>>10)
		return nil, errs
	}
	var root yamlv3.Node
	decoder := yamlv3.NewDecoder(strings.NewReader(text))
	if err := decoder.Decode(&root); errors.Is(err, io.EOF) {
		return nil, nil
	} else if err != nil {
		return nil, syntaxErrors(err)
	}
	if err := decoder.Decode(&yamlv3.Node{}); !errors.Is(err, io.EOF) {
		errs.add("", "has text after the end of the list; remove any ---, and indent all overrides equally")
		return nil, errs
	}
	if spend(&root, maxExpanded) < 0 {
		errs.add("", "is larger than %d KiB with its aliases expanded; use fewer aliases", maxExpanded>>10)
		return nil, errs
	}
	var lines [][]rune
	for line := range strings.Lines(text) {
		lines = append(lines, []rune(line))
	}
	if node := findTag(&root, lines); node != nil {
		return nil, Errors{{Annotation: Annotation, Line: node.Line, Text: `YAML reads a value that begins with ! as a tag; put quotes around it, as in "!gpu"`}}
	}
	raw, err := yaml.YAMLToJSONStrict([]byte(text))
	if err != nil {
		return nil, syntaxErrors(err)
	}
	if json.Unmarshal(raw, &entries) != nil {
		errs.add("", "must be a list of overrides, as in %s", example)
	}
	return entries, errs
}

// findTag returns the first node with a tag other than the standard ones, such as !!str. The conversion to JSON would drop the tag.
func findTag(node *yamlv3.Node, lines [][]rune) *yamlv3.Node {
	if node.Style&yamlv3.TaggedStyle != 0 {
		if !strings.HasPrefix(node.Tag, "!!") {
			return node
		}
	} else if node.Kind == yamlv3.ScalarNode && node.Line >= 1 && node.Line <= len(lines) {
		// The parser does not record a lone !, as in "! gpu".
		if line := lines[node.Line-1]; node.Column >= 1 && node.Column <= len(line) && line[node.Column-1] == '!' {
			return node
		}
	}
	for _, child := range node.Content {
		if found := findTag(child, lines); found != nil {
			return found
		}
	}
	return nil
}

// spend subtracts the approximate size of a node from budget, and stops when the result is negative. An alias may contain itself.
func spend(node *yamlv3.Node, budget int) int {
	const nodeBytes = 4
	budget -= nodeBytes + len(node.Value)
	if budget >= 0 && node.Alias != nil {
		return spend(node.Alias, budget)
	}
	for i := 0; i < len(node.Content) && budget >= 0; i++ {
		budget = spend(node.Content[i], budget)
	}
	return budget
}

var yamlError = regexp.MustCompile(`line (\d+): (.*)`)

func syntaxErrors(err error) Errors {
	e := Error{Annotation: Annotation, Text: strings.TrimPrefix(err.Error(), "yaml: ")}
	if m := yamlError.FindStringSubmatch(e.Text); m != nil {
		e.Line, _ = strconv.Atoi(m[1])
		e.Text = m[2]
	}
	if key, isDuplicate := strings.CutSuffix(e.Text, " already set in map"); isDuplicate {
		e.Text = "duplicate " + key + "; remove one of them, or begin the next override with a dash"
	} else {
		e.Text = "invalid YAML: " + e.Text + "; check the indentation and the quotes"
	}
	return Errors{e}
}
