package manifest

import (
	"fmt"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// tree is a document (or one item of a List) with its line numbers. It is built only if there is an error to report.
type tree struct {
	node   *yaml.Node
	offset int // to add to the node's line numbers
}

// lineTree parses the document once more, keeping positions. If that fails, all line numbers are 0.
func (d *document) lineTree() *tree {
	if d.root == nil {
		d.root = &tree{offset: d.start - 1}
		var root yaml.Node
		if yaml.Unmarshal(d.text, &root) == nil && len(root.Content) == 1 {
			d.root.node = root.Content[0]
		}
	}
	return d.root
}

// item returns the i-th item of a List.
func (t *tree) item(i int) *tree {
	items := mapValue(t.node, "items")
	if items == nil || items.Kind != yaml.SequenceNode || i >= len(items.Content) {
		return &tree{offset: t.offset}
	}
	return &tree{node: resolveAlias(items.Content[i]), offset: t.offset}
}

// startLine returns the first line, 0 if unknown.
func (t *tree) startLine() int {
	if t.node == nil {
		return 0
	}
	return t.node.Line + t.offset
}

// fieldLine returns the line of a field ("spec.template.spec.containers[0].ports", "data[a.b]"), or of the deepest field above it that
// exists.
func (t *tree) fieldLine(field string) int {
	_, line := t.find(field)
	return line
}

// find is fieldLine, and also returns the field's value.
func (t *tree) find(field string) (*yaml.Node, int) {
	if t.node == nil {
		return nil, 0
	}
	node, line := t.node, t.node.Line
	for rest := field; rest != ""; {
		next, at, remaining := followSegment(node, rest)
		if next == nil {
			break
		}
		node, line, rest = resolveAlias(next), at, remaining
	}
	return node, line + t.offset
}

// followSegment follows the first segment of a field path.
func followSegment(node *yaml.Node, path string) (next *yaml.Node, line int, rest string) {
	if node == nil {
		return nil, 0, ""
	}
	switch node.Kind {
	case yaml.SequenceNode:
		inside, rest, ok := strings.Cut(strings.TrimPrefix(path, "["), "]")
		i, err := strconv.Atoi(inside)
		if !ok || err != nil || i < 0 || i >= len(node.Content) {
			return nil, 0, ""
		}
		return node.Content[i], node.Content[i].Line, rest
	case yaml.MappingNode:
		return followMapKey(node, path)
	}
	return nil, 0, ""
}

// followMapKey follows the longest key that the path begins with, because keys of labels and data may contain dots.
func followMapKey(node *yaml.Node, path string) (next *yaml.Node, line int, rest string) {
	longest := -1
	for i := 0; i+1 < len(node.Content); i += 2 {
		key := node.Content[i].Value
		var after string
		if inside, ok := strings.CutPrefix(path, "["+key+"]"); ok {
			after = inside
		} else if tail, ok := strings.CutPrefix(strings.TrimPrefix(path, "."), key); ok && (tail == "" || tail[0] == '.' || tail[0] == '[') {
			after = tail
		} else {
			continue
		}
		if len(key) > longest {
			longest, next, line, rest = len(key), node.Content[i+1], node.Content[i].Line, after
		}
	}
	return next, line, rest
}

func mapValue(node *yaml.Node, key string) *yaml.Node {
	if node == nil || node.Kind != yaml.MappingNode {
		return nil
	}
	for i := 0; i+1 < len(node.Content); i += 2 {
		if node.Content[i].Value == key {
			return resolveAlias(node.Content[i+1])
		}
	}
	return nil
}

func resolveAlias(node *yaml.Node) *yaml.Node {
	for node != nil && node.Kind == yaml.AliasNode {
		node = node.Alias
	}
	return node
}

// duplicate is a duplicate map key.
type duplicate struct {
	path        string
	line, first int
}

// findDuplicateKeys returns all duplicate keys, in document order.
func (t *tree) findDuplicateKeys() []duplicate {
	var found []duplicate
	var walk func(node *yaml.Node, path string)
	walk = func(node *yaml.Node, path string) {
		switch node.Kind {
		case yaml.SequenceNode:
			for i, n := range node.Content {
				walk(n, fmt.Sprintf("%s[%d]", path, i))
			}
		case yaml.MappingNode:
			seen := map[string]int{}
			for i := 0; i+1 < len(node.Content); i += 2 {
				key := node.Content[i]
				below := joinPath(path, key.Value)
				if first, ok := seen[key.Value]; ok && key.Tag != "!!merge" {
					found = append(found, duplicate{path: below, line: key.Line + t.offset, first: first + t.offset})
				} else {
					seen[key.Value] = key.Line
				}
				walk(node.Content[i+1], below)
			}
		}
	}
	if t.node != nil {
		walk(t.node, "")
	}
	return found
}
