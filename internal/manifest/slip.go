package manifest

import (
	"bytes"
	"slices"
	"strings"
	"unicode/utf8"
)

// notUTF8Message is the error text for a file in an unknown encoding.
const notUTF8Message = "is not UTF-8 text: save the file as UTF-8"

// Slip looks for common mistakes that YAML parsers explain poorly, in or next to the line of the error: a tab, a no-break space, or a
// Markdown code fence. line is 0 if the parser reported none. what is "" if nothing is found.
func Slip(text []byte, line int) (at int, what string) {
	lines := bytes.Split(text, []byte("\n"))
	if at := slices.IndexFunc(lines, func(l []byte) bool { return !utf8.Valid(l) }); at >= 0 {
		return at + 1, notUTF8Message
	}
	for _, at := range []int{max(line, 1), line + 1, line - 1} {
		if at < 1 || at > len(lines) {
			continue
		}
		content := string(lines[at-1])
		indentation := content[:len(content)-len(strings.TrimLeft(content, " \t"))]
		switch {
		case strings.HasPrefix(content, "```"):
			return at, "is a Markdown code fence, not YAML: remove the lines that begin with ```"
		case strings.Contains(indentation, "\t"):
			return at, "is indented with a tab: YAML requires spaces"
		case strings.Contains(content, ":\u00a0"), strings.HasPrefix(strings.TrimLeft(content, " "), "\u00a0"):
			return at, "has a non-breaking space, probably copied from a web page: replace it with a normal space"
		}
	}
	return 0, ""
}
