package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/decodelimit"
	"github.com/picketd/picket/internal/text/plaintext"
)

// maxDocuments is the limit of a file in the manifests directory.
const maxDocuments = 50_000

// documentLimits are those of a List in a manifest file, except for the size: the output of get can have a whole fleet. A door applies the
// stricter limits of an object.
var documentLimits = decodelimit.Limits{Bytes: MaxInput, Values: decodelimit.Collection.Values, Items: decodelimit.Collection.Items}

// CheckDocuments returns an error if YAML or JSON text would take too much memory or time to decode. It does not report syntax errors.
func CheckDocuments(source string, data []byte) error {
	var aliased decodelimit.Size // of all documents with aliases
	line, count := 1, 0
	for document := range splitBefore(plaintext.Decode(data), "---") {
		count++
		if count > maxDocuments {
			return fmt.Errorf("%s has more than %d documents: split it into several files", source, maxDocuments)
		}
		if err := checkDocument(document, &aliased); err != nil {
			return manifest.Error{Source: source, Line: line, Text: err.Error()}
		}
		line += bytes.Count(document, []byte("\n"))
	}
	return nil
}

func checkDocument(text []byte, aliased *decodelimit.Size) error {
	if bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) {
		if isJSON, err := checkJSON(text); isJSON {
			return err
		}
	}
	err := checkYAML(text, aliased)
	if !errors.Is(err, decodelimit.ErrTooManyValues) {
		return err
	}
	if match := firstItem.FindSubmatch(text); match != nil {
		return checkItems(text, string(match[1]), aliased)
	}
	return err
}

// firstItem matches the beginning of the items of a List in block style. Its group is the prefix of each item.
var firstItem = regexp.MustCompile(`items:(?:[ \t\r]*(?:#.*)?\n)+( *- )`)

// checkJSON allows twice the values of YAML, because JSON is cheaper to decode. Text that only begins like JSON is YAML.
func checkJSON(text []byte) (isJSON bool, err error) {
	forJSON := documentLimits
	forJSON.Values *= 2
	if err := forJSON.JSON(text); err != nil {
		return true, err
	}
	return !bytes.ContainsRune(text, '*') || isJSONStream(text), nil
}

// isJSONStream reports whether a text has only JSON values, as jq prints them.
func isJSONStream(text []byte) bool {
	decoder := json.NewDecoder(bytes.NewReader(text))
	for {
		var value json.RawMessage
		if err := decoder.Decode(&value); err != nil {
			return errors.Is(err, io.EOF)
		}
	}
}

// checkItems checks each item of a List, as get prints one. kubectl applies them one by one.
func checkItems(list []byte, prefix string, aliased *decodelimit.Size) error {
	if bytes.Count(list, []byte("\n"+prefix)) > documentLimits.Items {
		return fmt.Errorf("the List has more than %d items: split it into several files", documentLimits.Items)
	}
	for item := range splitBefore(list, prefix) {
		if err := checkYAML(item, aliased); err != nil {
			return err
		}
	}
	return nil
}

func checkYAML(text []byte, aliased *decodelimit.Size) error {
	size, err := documentLimits.MeasureYAML(text)
	isReportedLater := errors.Is(err, decodelimit.ErrSyntax) || errors.Is(err, decodelimit.ErrBinary)
	switch {
	case isReportedLater:
		return nil
	case err != nil:
		return err
	case size.LongestList > documentLimits.Items:
		return fmt.Errorf("a list has more than %d items: split it into several objects", documentLimits.Items)
	case !size.HasAliases:
		return nil
	}

	aliased.Nodes += size.Nodes
	aliased.Bytes += size.Bytes
	if aliased.Nodes > 2*documentLimits.Values || aliased.Bytes > documentLimits.Bytes {
		return errors.New("with their aliases expanded, the documents up to here are too large: split them into several files")
	}
	return nil
}

// splitBefore returns the parts of a text. Each but the first begins with a line that has the prefix.
func splitBefore(text []byte, prefix string) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for len(text) > 0 {
			end := bytes.Index(text, []byte("\n"+prefix)) + 1
			if end == 0 {
				end = len(text)
			}
			if !yield(text[:end]) {
				return
			}
			text = text[end:]
		}
	}
}
