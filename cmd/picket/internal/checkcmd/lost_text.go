package checkcmd

import (
	"bytes"
	"encoding/json"
	"regexp"
	"strings"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/yamltext"
	"github.com/picketd/picket/internal/text/plaintext"
)

// separator matches the lines at which kubectl and kustomize split a file, and the directives before such a line.
var separator = regexp.MustCompile(`(?m)^(---|%YAML |%TAG )[^\r\n]*`)

// checkParts returns an error if a part of text has more than the one document that kubectl and kustomize read of it. The text begins in
// the given line of its source.
func checkParts(source, text string, line int) error {
	for _, part := range separator.Split(text, -1) {
		if yamltext.ContinuesAfterDocument([]byte(part)) {
			return manifest.Error{Source: source, Line: line, Text: yamltext.ExplainLoss([]byte(part))}
		}
		line += strings.Count(part, "\n")
	}
	return nil
}

// checkStream checks a manifest of -f. Unlike kustomize, kubectl reads all JSON objects at the beginning.
func checkStream(source string, data []byte) error {
	if err := cli.CheckDocuments(source, data); err != nil {
		return err
	}

	text := plaintext.Decode(data)
	decoder, endOfJSON := json.NewDecoder(bytes.NewReader(text)), 0
	for decoder.Decode(new(struct{})) == nil {
		endOfJSON = int(decoder.InputOffset())
	}
	return checkParts(source, string(text[endOfJSON:]), 1+bytes.Count(text[:endOfJSON], []byte("\n")))
}
