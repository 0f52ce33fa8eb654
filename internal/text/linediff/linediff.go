// Package linediff compares texts for the dashboard: pod templates, and the values of ConfigMaps.
package linediff

import (
	"fmt"
	"slices"
	"strings"

	"github.com/aymanbagabas/go-udiff"
)

const (
	// maxLines limits the lines from the first to the last difference, because the time for a comparison is quadratic in the worst case.
	maxLines = 5000
	// context is the number of unchanged lines around a change.
	context = 3
)

// Compare returns the changed lines with the prefix "-", "+" or " ", as in a unified diff. The line "@" separates the hunks.
func Compare(before, after string) ([]string, error) {
	a, b := trimCommon(slices.Collect(strings.Lines(before)), slices.Collect(strings.Lines(after)))
	if max(len(a), len(b)) > maxLines {
		return nil, fmt.Errorf("the changes span more than %d lines", maxLines)
	}
	before, after = strings.Join(a, ""), strings.Join(b, "")
	changes, err := udiff.ToUnifiedDiff("", "", before, udiff.Lines(before, after), context)
	if err != nil {
		return nil, err
	}
	var lines []string
	prefixes := map[udiff.OpKind]string{udiff.Equal: " ", udiff.Delete: "-", udiff.Insert: "+"}
	for i, hunk := range changes.Hunks {
		if i > 0 {
			lines = append(lines, "@")
		}
		for _, line := range hunk.Lines {
			lines = append(lines, prefixes[line.Kind]+strings.TrimSuffix(line.Content, "\n"))
		}
	}
	return lines, nil
}

// trimCommon removes the equal lines at both ends, except the context.
func trimCommon(a, b []string) (_, _ []string) {
	start, end, shorter := 0, 0, min(len(a), len(b))
	for start < shorter && a[start] == b[start] {
		start++
	}
	for start+end < shorter && a[len(a)-1-end] == b[len(b)-1-end] {
		end++
	}
	start, end = max(0, start-context), max(0, end-context)
	return a[start : len(a)-end], b[start : len(b)-end]
}
