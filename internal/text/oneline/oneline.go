// Package oneline makes a text fit into a cell of a table, where a line break would begin a false row, and a tab a false column.
package oneline

import "strings"

var breaks = strings.NewReplacer("\r\n", " ", "\n", " ", "\r", " ", "\t", " ", "\f", " ", "\v", " ")

// Of replaces line breaks and tabs with spaces.
func Of(text string) string { return breaks.Replace(text) }
