// Package yamltext finds the text that is lost when a part of a YAML file is read as a single document.
package yamltext

import (
	"bytes"
	"errors"
	"io"
	"regexp"

	"go.yaml.in/yaml/v3"
)

// OtherLineEnds end a line for the YAML parser, but not for the code that splits a file into documents, in picket and in kubectl: a CR
// without an LF, NEL, and Unicode's line and paragraph separators.
var OtherLineEnds = regexp.MustCompile(`[\r\x{85}\x{2028}\x{2029}]`)

// ContinuesAfterDocument reports whether anything but comments and empty documents follows the first YAML document of text.
func ContinuesAfterDocument(text []byte) bool {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	if decoder.Decode(new(yaml.Node)) != nil {
		return false // the caller's parser reports syntax errors
	}
	for {
		var next yaml.Node
		if err := decoder.Decode(&next); err != nil {
			return !errors.Is(err, io.EOF)
		}
		if len(next.Content) > 0 && next.Content[0].ShortTag() != "!!null" {
			return true
		}
	}
}

// ExplainLoss returns why a part of text is lost, and the fix. The message follows the name of the file.
func ExplainLoss(text []byte) string {
	if OtherLineEnds.Match(bytes.ReplaceAll(text, []byte("\r\n"), nil)) {
		return "has lines that end with only CR or a Unicode separator, so some of its documents cannot be read: save the file with LF or CRLF line endings"
	}
	return "has text after the end of the document, which would be ignored: check the indentation, or start the next document with a --- line"
}
