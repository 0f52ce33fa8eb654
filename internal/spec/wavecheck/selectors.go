package wavecheck

import (
	"regexp"
	"slices"
	"strings"
)

// Selector is a part of a query that reads the samples of one host.
type Selector struct {
	Text string // with its variables, such as errors{node="$(NODE)"}
	// Ranges are the selector's own range and those of the query's subqueries, as they are written.
	Ranges []string
}

var (
	namePattern = regexp.MustCompile(`([a-zA-Z_:][\w:]*)\s*$`)
	// operators are the words that can precede a selector without a metric name.
	operators = []string{"and", "or", "unless", "atan2", "bool", "group_left", "group_right"}

	// nanPattern finds a division by anything but a number, and the functions that divide by a histogram's count.
	nanPattern = regexp.MustCompile(`/\s*[^\s\d.]|\bhistogram_(?:quantile|avg|fraction)\b`)
	// guardPattern finds the usual ways to exclude a divisor of 0.
	guardPattern = regexp.MustCompile(`(?:>=?|!=)\s*[\d.]|\bclamp_min\b`)
	boolPattern  = regexp.MustCompile(`(?i)\bbool\b`)
)

// skeleton returns the query with spaces in place of its strings and comments. All offsets stay the same.
func skeleton(query string) string {
	return tokenPattern.ReplaceAllStringFunc(query, func(token string) string {
		if isString(token) || token[0] == '#' {
			return strings.Repeat(" ", len(token))
		}
		return token
	})
}

var (
	matchersPattern = regexp.MustCompile(`(\{[^}]*\})\s*(?:\[([^\]:]*)\])?`)
	subqueryPattern = regexp.MustCompile(`\[([^\]:]*):`)
)

// Selectors returns the selectors of a valid query that use $(NODE) or $(POD). The others read the samples of other hosts too.
func Selectors(query string) (selectors []Selector) {
	code := skeleton(query)
	var subqueries []string
	for _, match := range subqueryPattern.FindAllStringSubmatch(code, -1) {
		subqueries = append(subqueries, strings.TrimSpace(match[1]))
	}
	for _, at := range matchersPattern.FindAllStringSubmatchIndex(code, -1) {
		s := Selector{Text: query[at[2]:at[3]], Ranges: slices.Clone(subqueries)}
		if !strings.Contains(s.Text, "$(NODE)") && !strings.Contains(s.Text, "$(POD)") {
			continue
		}
		name := namePattern.FindStringSubmatch(code[:at[2]])
		if name != nil && !slices.Contains(operators, strings.ToLower(name[1])) {
			s.Text = name[1] + s.Text
		}
		if at[4] >= 0 {
			s.Ranges = append(s.Ranges, strings.TrimSpace(code[at[4]:at[5]]))
		}
		selectors = append(selectors, s)
	}
	return selectors
}

// MayCompareNaN reports whether the query compares a ratio that is NaN on an idle host. With bool, that comparison returns 0.
func MayCompareNaN(query string) bool {
	code := skeleton(query)
	return nanPattern.MatchString(code) && boolPattern.MatchString(code) && !guardPattern.MatchString(code)
}
