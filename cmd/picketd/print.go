package main

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

// maxLine is the greatest length in bytes of a line that quotes text from users.
const maxLine = 1000

// oneLine replaces line breaks and control characters in a text and cuts it at maxLine, because it may quote a file of any content.
func oneLine(text string) string {
	text = strings.Map(func(r rune) rune {
		if r == utf8.RuneError || !strconv.IsPrint(r) {
			return ' '
		}
		return r
	}, text)
	if len(text) > maxLine {
		text = strings.ToValidUTF8(text[:maxLine], "") + " ..."
	}
	return text
}

// pluralize returns "1 warning" or "2 warnings".
func pluralize(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}
