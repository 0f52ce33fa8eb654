package decodelimit

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// ErrBinary reports a !!binary value that is not text. The conversion to JSON would replace its bytes with U+FFFD.
var ErrBinary = errors.New("a !!binary value is not UTF-8 text and would be corrupted: put the base64 text, without the tag, into the data of a " +
	"Secret or the binaryData of a ConfigMap")

var (
	// ErrSyntax matches the error for a document that may have aliases, but cannot be parsed to measure them.
	ErrSyntax = errors.New("invalid YAML")
	// ErrTooManyValues matches the error for a document that has too many values even without its aliases.
	ErrTooManyValues = errors.New("too many values")
)

type syntaxError string

func (e syntaxError) Error() string      { return string(e) }
func (syntaxError) Is(target error) bool { return target == ErrSyntax }

type valuesError string

func (e valuesError) Error() string      { return string(e) }
func (valuesError) Is(target error) bool { return target == ErrTooManyValues }

// Size is that of a YAML document with its aliases expanded.
type Size struct {
	Nodes, Bytes int
	LongestList  int
	HasAliases   bool
}

// separatorsPerValue allows for separators inside strings. A ConfigMap with a JSON file has many.
const separatorsPerValue = 2

// YAML checks a YAML document before it is converted to JSON. Check the result with JSON, too: only there are merge keys and tags resolved.
func (l Limits) YAML(text []byte) error {
	_, err := l.measureYAML(text, countSeparators(text))
	return err
}

// MeasureYAML is YAML for a client, which reads its user's own files, and also limits several documents together. It guards against
// mistakes, not against attacks.
func (l Limits) MeasureYAML(text []byte) (Size, error) {
	return l.measureYAML(text, estimateSeparators(text))
}

func (l Limits) measureYAML(text []byte, separators int) (Size, error) {
	// The parser cannot be interrupted, and needs 200 bytes for a node.
	if limit := separatorsPerValue * l.Values; separators > limit {
		return Size{}, valuesError(fmt.Sprintf("the document has more than %d commas, colons, brackets and list items, which exceeds the limit "+
			"for YAML: use JSON", limit))
	}
	var root yaml.Node
	if err := yaml.Unmarshal(text, &root); err != nil && bytes.ContainsRune(text, '*') { // the decoder's parser might accept it, and expand aliases
		return Size{}, syntaxError(quotedAnchor.ReplaceAllString(err.Error(), ""))
	}
	e := expansion{Limits: l, open: map[*yaml.Node]bool{}}
	for _, document := range root.Content {
		if err := e.addNode(document, 0); err != nil {
			return Size{}, err
		}
	}
	return e.size, nil
}

// quotedAnchor may be a password that lacks its quotes.
var quotedAnchor = regexp.MustCompile(`(?s) '.*' referenced`)

// expansion measures a document with its aliases expanded, until it reaches a limit.
type expansion struct {
	Limits
	size Size
	open map[*yaml.Node]bool // anchors that are being expanded
}

func (e *expansion) addNode(node *yaml.Node, depth int) error {
	if node.Kind == yaml.AliasNode {
		node = node.Alias
		e.size.HasAliases = true
		if e.open[node] {
			return errors.New("yaml: an anchor contains itself")
		}
	}
	if node.Kind == yaml.SequenceNode {
		e.size.LongestList = max(e.size.LongestList, len(node.Content))
	}
	e.size.Nodes++
	e.size.Bytes += len(node.Value) + len(`"",`)
	hasTooManyValues := e.size.Nodes > 2*e.Values // keys are nodes, too
	switch {
	case depth > MaxDepth:
		return errDepth
	case e.size.Bytes > e.Bytes:
		return e.limitError(fmt.Sprintf("is larger than %d MiB", e.Bytes>>20))
	case hasTooManyValues && !e.size.HasAliases:
		return valuesError(fmt.Sprintf("the document has more than %d values", e.Values))
	case hasTooManyValues:
		return e.limitError(fmt.Sprintf("has more than %d values", e.Values))
	case node.Tag == "!!binary":
		if value, err := base64.StdEncoding.DecodeString(node.Value); err == nil && !utf8.Valid(value) {
			return fmt.Errorf("line %d: %w", node.Line, ErrBinary)
		}
	}
	if node.Anchor != "" {
		e.open[node] = true
		defer delete(e.open, node)
	}
	for _, child := range node.Content {
		if err := e.addNode(child, depth+1); err != nil {
			return err
		}
	}
	return nil
}

func (e *expansion) limitError(limit string) error {
	if e.size.HasAliases {
		return errors.New("with its aliases expanded, the document " + limit)
	}
	return errors.New("the document " + limit)
}
