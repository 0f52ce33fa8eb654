package tutorial

import (
	"regexp"
	"strings"

	"github.com/picketd/picket/scripts/transcript"
)

// elision is the line that stands for any number of lines.
const elision = "...\n"

type rule struct {
	pattern     *regexp.Regexp
	replacement string
}

// abbreviations keep commit hashes, whole tokens and terminal control out of a page.
var abbreviations = []rule{
	{regexp.MustCompile(`(\d+\.\d+\.\d+)[-~]\d{14}-[0-9a-f]{12}[\w.+]*`), "$1"},
	{regexp.MustCompile(`(picket1_\w{24})\w+`), "$1..."},
	{regexp.MustCompile(`(?m)[ \r]+$`), ""},
}

// progress matches the lines that `rollout status`, `init` and `join` print while they wait, which depend on timing.
var progress = regexp.MustCompile(`(?m)^((Waiting for|Warning: the rollout of) daemon set|Waiting:) .*\n`)

// variables mask what differs between runs, in addition to the rules of package transcript.
var variables = []rule{
	{regexp.MustCompile(`(\bv|picket \()\d+\.\d+\.\d+[\w.+~-]*`), "${1}VERSION"},
	{regexp.MustCompile(`picket1_[\w.]+`), "TOKEN"},
	{regexp.MustCompile(`\d{4}-\d\d-\d\d( \d\d:\d\d UTC|T[\d:.]+)`), "TIME"},
	{regexp.MustCompile(`(?m)(^|until )\d\d:\d\d:\d\d\b`), "${1}TIME"},
	{regexp.MustCompile(`: ready( in [\d.hms]+)?`), ": ready"},
	{regexp.MustCompile(`(?m)(of \d+ hosts?) \([\d.hms]+\)$`), "$1"},
	{regexp.MustCompile(`, (just now|for (\d+[hms])+):`), ", AGE:"},
	{regexp.MustCompile(`\b\d+ restarts?\b`), "N restarts"},
	{regexp.MustCompile(`(back-off|next in) [\d.]+ ?m?s\b`), "$1 DELAY"},
	{regexp.MustCompile(`(failed on [\w-]+): (a container|container [\w-]+) exited`), "$1: CONTAINER exited"}, // a slow host does not name it
	{regexp.MustCompile(`(?m)(was rolled back); \d+ of \d+ pods .*?(\. Cause:|$)`), "$1$2"},                   // how far the rollback has come
	{progress, ""},
}

func apply(rules []rule, text string) string {
	for _, r := range rules {
		text = r.pattern.ReplaceAllString(text, r.replacement)
	}
	return text
}

func shorten(output string) string { return apply(abbreviations, output) }

func normalize(output string) string { return transcript.Normalize(apply(variables, shorten(output))) }

// Matches reports whether the actual output is the printed output, apart from its variable parts.
func (s Step) Matches(actual string) bool {
	pattern := ""
	for line := range strings.Lines(normalize(s.Output)) {
		if line == elision {
			pattern += `(.*\n)*`
		} else {
			pattern += regexp.QuoteMeta(line)
		}
	}
	return regexp.MustCompile("^" + pattern + "$").MatchString(normalize(actual))
}

// IsExcerpt reports whether the printed output omits lines.
func (s Step) IsExcerpt() bool { return strings.Contains("\n"+s.Output, "\n"+elision) }
