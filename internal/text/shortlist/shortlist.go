// Package shortlist writes the first items of a list, and counts the others: "a, b and 3 more".
package shortlist

import (
	"fmt"
	"strings"
)

// Style is the punctuation of a list.
type Style struct{ between, beforeCount, afterCount string }

// These are the styles.
var (
	Sentence   = Style{between: ", ", beforeCount: " "}  // a, b and 3 more
	Commas     = Style{between: ", ", beforeCount: ", "} // a, b, and 3 more
	Semicolons = Style{between: "; ", beforeCount: "; "} // a; b; and 3 more
)

// WithSuffix returns the style with a text after the count: "a, b and 3 more hosts".
func (s Style) WithSuffix(text string) Style {
	s.afterCount = " " + text
	return s
}

// Join lists at most limit items.
func (s Style) Join(items []string, limit int) string {
	return s.JoinFirst(items[:min(len(items), limit)], len(items))
}

// JoinFirst is Join for a caller that has only the first of total items.
func (s Style) JoinFirst(first []string, total int) string {
	text := strings.Join(first, s.between)
	if more := total - len(first); more > 0 {
		text += fmt.Sprintf("%sand %d more%s", s.beforeCount, more, s.afterCount)
	}
	return text
}
