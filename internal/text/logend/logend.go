// Package logend keeps the end of a log within a fixed size.
package logend

import (
	"bytes"
	"strings"
)

// maxLineBytes is where a line is cut, to leave room for its neighbors.
const maxLineBytes = 2 << 10

// Buffer is a writer for a limited number of lines, which may have any length.
type Buffer struct {
	text      []byte
	lineBytes int // how many bytes of the current line were written
}

func (e *Buffer) Write(data []byte) (int, error) {
	for piece := range bytes.Lines(data) {
		content, isComplete := bytes.CutSuffix(piece, []byte("\n"))
		room := maxLineBytes - e.lineBytes
		switch {
		case len(content) <= room:
			e.text = append(e.text, content...)
		case room >= 0:
			e.text = append(append(e.text, content[:room]...), "..."...)
		}
		e.lineBytes += len(content)
		if isComplete {
			e.text, e.lineBytes = append(e.text, '\n'), 0
		}
	}
	return len(data), nil
}

// Last returns the last n bytes as valid UTF-8.
func (e *Buffer) Last(n int) string {
	return strings.ToValidUTF8(string(e.text[max(0, len(e.text)-n):]), "\uFFFD")
}
