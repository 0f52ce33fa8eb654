package decodelimit

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
)

// JSON checks a JSON document. It reads the text in place: the tokenizer of encoding/json allocates for every value.
func (l Limits) JSON(text []byte) error {
	_, err := l.CountJSON(text)
	return err
}

// CountJSON is JSON for a caller that also limits the values of several documents together.
func (l Limits) CountJSON(text []byte) (values int, err error) {
	m := meter{Limits: l, open: make([]container, 0, 16)}
	m.scanJSON(text)
	return m.values, m.err
}

// Unmarshal is json.Unmarshal for a document within the limits.
func (l Limits) Unmarshal(text []byte, into any) error {
	if err := l.JSON(text); err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

func (m *meter) scanJSON(text []byte) {
	base, isKey := len(m.open), false
	inMap := func() bool { return len(m.open) > base && !m.open[len(m.open)-1].isList }
	for len(text) > 0 && m.err == nil {
		size := 1
		switch text[0] {
		case ' ', '\t', '\r', '\n', ':':
		case '{', '[':
			m.beginContainer(text[0] == '[')
			isKey = inMap()
		case '}', ']':
			isKey = false
			if len(m.open) > base {
				m.endContainer()
			}
		case ',':
			isKey = inMap()
		default:
			size = scalarSize(text)
			if token := text[:size]; isKey {
				m.setKey(unquote(token))
			} else {
				m.countScalar(size, func() []byte { return unquote(token) })
			}
			isKey = false
		}
		text = text[size:]
	}
	m.open = m.open[:base]
}

// scalarSize returns the length of the string, number or literal that text begins with.
func scalarSize(text []byte) int {
	if text[0] != '"' {
		if end := bytes.IndexAny(text, ",]} \t\r\n"); end > 0 {
			return end
		}
		return len(text)
	}
	for i := 1; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case '"':
			return i + 1
		}
	}
	return len(text)
}

func unquote(token []byte) []byte {
	if bytes.IndexByte(token, '\\') < 0 {
		return bytes.Trim(token, `"`)
	}
	var text string
	_ = json.Unmarshal(token, &text) // the decoder reports invalid strings
	return []byte(text)
}

// Stream decodes consecutive JSON documents, each within the limits.
type Stream struct {
	limits  Limits
	rest    *io.LimitedReader
	decoder *json.Decoder
}

// Stream returns a decoder for the documents of r.
func (l Limits) Stream(r io.Reader) *Stream {
	rest := &io.LimitedReader{R: r}
	return &Stream{limits: l, rest: rest, decoder: json.NewDecoder(rest)}
}

// Decode reads the next document.
func (s *Stream) Decode(into any) error {
	s.rest.N = int64(s.limits.Bytes)
	var text json.RawMessage
	if err := s.decoder.Decode(&text); err != nil && s.rest.N == 0 {
		return fmt.Errorf("a document is longer than %d bytes", s.limits.Bytes)
	} else if err != nil {
		return err
	}
	return s.limits.Unmarshal(text, into)
}
