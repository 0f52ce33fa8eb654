package decodelimit

import (
	"bytes"
	"unicode/utf8"
)

// This file bounds the nodes of a YAML document without parsing it. A separator adds at most a key and a value.

// countSeparators includes the separators in strings and comments, so no document can hide one.
func countSeparators(text []byte) (n int) {
	for i := range text {
		if beginsWithSeparator(text[i:]) {
			n++
		}
	}
	return n
}

func beginsWithSeparator(text []byte) bool {
	switch text[0] {
	case ',', ':', '?', '[', '{':
		return true
	case '-':
		return len(text) == 1 || text[1] <= ' ' || text[1] >= utf8.RuneSelf // some line ends are not ASCII
	}
	return false
}

// estimateSeparators is countSeparators without strings and comments, because dashboards in ConfigMaps have millions of commas. It does
// not know all of YAML, and a document can be made to mislead it.
func estimateSeparators(text []byte) (n int) {
	openBrackets := 0
	for len(text) > 0 {
		if beginsWithSeparator(text) {
			n++
		}
		size := 1
		switch text[0] {
		case ' ', '\t', '\r', '\n', ',', ':', '?', '-':
		case '[', '{':
			openBrackets++
		case ']', '}':
			openBrackets = max(0, openBrackets-1)
		case '"':
			size = scalarSize(text)
		case '\'': // a doubled quote reads as two strings
			size = min(len(text), sizeUntil(text, "'")+1)
		case '#':
			size = sizeUntil(text, "\r\n")
		case '&', '!':
			size = sizeUntil(text, " \t\r\n")
		case '|', '>':
			size = blockScalarSize(text)
		default:
			size = plainScalarSize(text, openBrackets > 0)
		}
		text = text[size:]
	}
	return n
}

// sizeUntil returns the length of a token that ends before one of the delimiters. Its first byte may be one.
func sizeUntil(text []byte, delimiters string) int {
	if i := bytes.IndexAny(text[1:], delimiters); i >= 0 {
		return i + 1
	}
	return len(text)
}

// plainScalarSize returns the length of a scalar without quotes, up to the end of its line.
func plainScalarSize(text []byte, inBrackets bool) int {
	for i := 1; i < len(text); i++ {
		switch text[i] {
		case '\r', '\n':
			return i
		case ',', '[', ']', '{', '}':
			if inBrackets {
				return i
			}
		case ':':
			if i+1 == len(text) || text[i+1] <= ' ' {
				return i
			}
		}
	}
	return len(text)
}

// blockScalarSize returns the length of a header, and of the lines after it that are indented at least as far as the first.
func blockScalarSize(text []byte) int {
	size, margin := sizeUntil(text, "\n"), 0
	for line := range bytes.Lines(text[size:]) {
		indentation := len(line) - len(bytes.TrimLeft(line, " "))
		isBlank := len(bytes.TrimSpace(line)) == 0
		if !isBlank && margin == 0 {
			margin = max(1, indentation)
		}
		if !isBlank && indentation < margin {
			break
		}
		size += len(line)
	}
	return size
}
