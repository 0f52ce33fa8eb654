// Package wavecheck has the query that the updated hosts of a wave must pass, and judges its results. It does no I/O.
package wavecheck

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// Annotation, on a DaemonSet with waves, has a PromQL query.
const Annotation = "picket.io/wave-check"

// CauseLabel is a label with which a query can say what a sample of 0 means.
const CauseLabel = "picket_cause"

const maxQuery = 4096

// Target is a pod for which the query runs.
type Target struct{ Host, Namespace, Pod string }

func (t Target) values() map[string]string {
	return map[string]string{"$(NODE)": t.Host, "$(POD)": t.Pod, "$(NAMESPACE)": t.Namespace}
}

var (
	// tokenPattern finds comments, strings, the quote of a string without an end, variables, brackets and the operators of regular expressions.
	tokenPattern    = regexp.MustCompile(`#.*|"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'|` + "`[^`]*`|[\"'`]" + `|\$\(\w*\)|[()\[\]{}]|[=!]~`)
	variablePattern = regexp.MustCompile(`\$\(\w*\)`)
	closers         = map[string]string{"(": ")", "[": "]", "{": "}"}
)

func isString(token string) bool { return len(token) > 1 && strings.ContainsAny(token[:1], "\"'`") }

// Validate checks the variables, strings and brackets of a query. Only Prometheus can check the rest.
func Validate(query string) error {
	if len(query) > maxQuery {
		return fmt.Errorf("must have at most %d bytes; use a recording rule", maxQuery)
	}
	var open []int
	perHost := false
	for _, at := range tokenPattern.FindAllStringIndex(query, -1) {
		switch token := query[at[0]:at[1]]; {
		case isString(token):
			for _, v := range variablePattern.FindAllStringIndex(token, -1) {
				name := token[v[0]:v[1]]
				if _, known := (Target{}).values()[name]; !known {
					return errorAt(query, at[0]+v[0], name+" is not a variable: use $(NODE), $(POD) or $(NAMESPACE)")
				}
				perHost = perHost || name != "$(NAMESPACE)"
			}
		case strings.Contains("\"'`", token):
			return errorAt(query, at[0], "the string has no closing quote")
		case token[0] == '$':
			return errorAt(query, at[0], `a variable must be inside a string, such as {node="$(NODE)"}`)
		case closers[token] != "":
			open = append(open, at[0])
		case strings.Contains(")]}", token):
			if len(open) == 0 || closers[query[open[len(open)-1]:][:1]] != token {
				return errorAt(query, at[0], "unexpected "+token)
			}
			open = open[:len(open)-1]
		}
	}
	switch {
	case len(open) > 0:
		return errorAt(query, open[len(open)-1], "the bracket is not closed")
	case !perHost:
		return errors.New(`must be a PromQL query that selects one host with $(NODE) or $(POD), such as up{node="$(NODE)"} == bool 1`)
	}
	return nil
}

// errorAt gives the position as Prometheus does.
func errorAt(query string, offset int, message string) error {
	before := query[:offset]
	column := 1 + utf8.RuneCountInString(before[strings.LastIndexByte(before, '\n')+1:])
	return fmt.Errorf("at position %d:%d: %s", 1+strings.Count(before, "\n"), column, message)
}

// Expand replaces the variables in the strings of a query. In a regular expression, a value matches only itself.
func Expand(query string, t Target) string {
	previous := ""
	return tokenPattern.ReplaceAllStringFunc(query, func(token string) string {
		isRegexp := strings.HasSuffix(previous, "~")
		if token[0] != '#' {
			previous = token
		}
		if !isString(token) {
			return token
		}
		return variablePattern.ReplaceAllStringFunc(token, func(name string) string {
			value := t.values()[name]
			if isRegexp {
				value = regexp.QuoteMeta(value)
			}
			if quote := token[:1]; quote != "`" {
				return strings.NewReplacer(`\`, `\\`, quote, `\`+quote, "\n", `\n`).Replace(value)
			}
			return strings.ReplaceAll(value, "`", "") // a raw string has no escapes
		})
	})
}
