package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/picketd/picket/internal/spec/yamltext"
	"github.com/picketd/picket/internal/text/plaintext"
)

const (
	// maxSource limits the size of a manifest file, and maxDocument the size of one document, as Kubernetes' API server does. Clients read
	// larger files, but picketd runs on every host, and decoding takes about 35 times the size of a document.
	maxSource   = 8 << 20
	maxDocument = 3 << 20
	// maxExpanded limits the size of a file as JSON, with its aliases expanded.
	maxExpanded = 4 * maxSource
	// maxDocuments limits the documents of a file.
	maxDocuments = 50_000
)

// document is one document of a source.
type document struct {
	number int // 1-based, counting only documents with content
	line   int // of its first line with content
	start  int // line number of text's first line
	text   []byte
	isJSON bool
	root   *tree // see lineTree
	// inComment is set if the content follows a comment terminated by yamltext.OtherLineEnds, so that kubectl and earlier releases miss it.
	inComment bool
}

// droppedContentError returns an error text if a YAML document has content that its conversion to JSON would drop, and "" if it has none.
func (d *document) droppedContentError() string {
	if !d.inComment && !yamltext.ContinuesAfterDocument(d.text) {
		return ""
	}
	return yamltext.ExplainLoss(d.text)
}

// splitDocuments splits a source into its documents. YAML documents are separated by marker lines ("---" or "..." in the first column,
// followed by white space), which cannot occur inside a document. Empty documents are dropped. It stops after maxDocuments+1.
func splitDocuments(source string, data []byte) ([]*document, error) {
	if len(data) > maxSource {
		return nil, tooLarge("the file", len(data), maxSource)
	}
	data = plaintext.Decode(data)
	if !utf8.Valid(data) {
		return nil, errors.New(notUTF8Message)
	}
	var docs []*document
	if trimmed := bytes.TrimLeft(data, " \t\r\n"); bytes.HasPrefix(trimmed, []byte("{")) {
		found, err := splitJSON(data)
		if err != nil && strings.HasSuffix(source, ".json") {
			return nil, err
		}
		if err == nil {
			docs = found
		}
	}
	if docs == nil {
		docs = splitYAML(data)
	}
	for i, d := range docs {
		d.number = i + 1
	}
	return docs, nil
}

func tooLarge(what string, size, limit int) error {
	return fmt.Errorf("%s is %.1f MiB, but the limit is %d MiB: check that it is the right file, or split it",
		what, float64(size)/(1<<20), limit>>20)
}

// splitJSON reads a stream of JSON values.
func splitJSON(data []byte) ([]*document, error) {
	var docs []*document
	dec := json.NewDecoder(bytes.NewReader(data))
	line, counted := 1, int64(0)
	for len(docs) <= maxDocuments {
		var raw json.RawMessage
		if err := dec.Decode(&raw); err == io.EOF {
			return docs, nil
		} else if err != nil {
			offset := dec.InputOffset()
			if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
				offset = syntax.Offset
			}
			return nil, fmt.Errorf("line %d: %w", lineAt(data, offset), err)
		}
		start := dec.InputOffset() - int64(len(raw))
		line, counted = line+lineAt(data[counted:], start-counted)-1, start
		docs = append(docs, &document{line: line, start: line, text: raw, isJSON: true})
	}
	return docs, nil
}

func lineAt(data []byte, offset int64) int {
	return 1 + bytes.Count(data[:min(int(offset), len(data))], []byte("\n"))
}

func splitYAML(data []byte) []*document {
	var docs []*document
	from, fromLine, line := 0, 1, 0
	finish := func(end int) {
		text := data[from:end]
		if at, ok := contentLine(text); ok {
			docs = append(docs, &document{line: fromLine + at, start: fromLine, text: text})
		} else if _, ok := contentLine(yamltext.OtherLineEnds.ReplaceAll(text, []byte("\n"))); ok {
			docs = append(docs, &document{line: fromLine, start: fromLine, text: text, inComment: true})
		}
	}
	for pos := 0; pos < len(data) && len(docs) <= maxDocuments; {
		line++
		next := len(data)
		if i := bytes.IndexByte(data[pos:], '\n'); i >= 0 {
			next = pos + i + 1
		}
		switch text := data[pos:next]; {
		case isMarker(text, "---"):
			if !hasOnlyDirectives(data[from:pos]) {
				finish(pos)
				from, fromLine = pos, line
			}
		case isMarker(text, "..."):
			finish(pos)
			from, fromLine = next, line+1
		}
		pos = next
	}
	finish(len(data))
	return docs
}

func isMarker(line []byte, marker string) bool {
	rest, ok := bytes.CutPrefix(line, []byte(marker))
	return ok && (len(rest) == 0 || strings.IndexByte(" \t\r\n", rest[0]) >= 0)
}

// contentLine returns the first line (from 0) that is more than blank, comment or a bare "---".
func contentLine(text []byte) (int, bool) {
	line := 0
	for l := range bytes.Lines(text) {
		l = bytes.TrimSpace(l)
		if rest, ok := bytes.CutPrefix(l, []byte("---")); ok {
			l = bytes.TrimSpace(rest)
		}
		if len(l) > 0 && l[0] != '#' {
			return line, true
		}
		line++
	}
	return 0, false
}

// hasOnlyDirectives reports whether text has a %YAML or %TAG line and otherwise only comments and blank lines: the marker after it
// belongs to the same document.
func hasOnlyDirectives(text []byte) bool {
	found := false
	for l := range bytes.Lines(text) {
		trimmed := bytes.TrimSpace(l)
		switch {
		case len(trimmed) == 0 || trimmed[0] == '#':
		case l[0] == '%':
			found = true
		default:
			return false
		}
	}
	return found
}
