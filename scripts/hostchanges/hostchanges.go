// Package hostchanges compares what picket changes on a machine with the page of the manual that lists it.
package hostchanges

import (
	_ "embed"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
)

// Snapshot is a shell script that prints the state of a machine.
//
//go:embed snapshot.sh
var Snapshot string

// row is a row of the page's table: | kind | `pattern`, `pattern` | purpose | Removed or Stays |
type row struct {
	kind     string
	patterns []string // they match a whole item; * is any text
	stays    bool
}

var (
	tableRow = regexp.MustCompile(`(?m)^\| ([a-z]+) \| ([^|]+) \|[^|]+\| (Removed|Stays) \|$`)
	quoted   = regexp.MustCompile("`([^`]+)`")
)

// Check returns the differences that the page does not list, the patterns of the page that match no difference, and what a purge has
// left although the page says that it is removed. The other arguments are outputs of Snapshot.
func Check(page, before, withPods, purged string) (problems []string, err error) {
	text, err := os.ReadFile(page)
	if err != nil {
		return nil, err
	}
	changed, left := differences(before, withPods), differences(before, purged)
	unlisted := slices.Clone(changed)
	for _, r := range parseRows(string(text)) {
		for _, pattern := range r.patterns {
			matches := regexp.MustCompile("^" + r.kind + "\t" + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*") + "$").MatchString
			if !slices.ContainsFunc(changed, matches) && !slices.ContainsFunc(left, matches) {
				problems = append(problems, fmt.Sprintf("listed, but not changed: %s\t%s", r.kind, pattern))
			}
			unlisted = slices.DeleteFunc(unlisted, matches)
			if r.stays {
				left = slices.DeleteFunc(left, matches)
			}
		}
	}
	for _, item := range unlisted {
		problems = append(problems, "changed, but not listed: "+item)
	}
	for _, item := range left {
		problems = append(problems, "left by the purge: "+item)
	}
	return problems, nil
}

func parseRows(page string) (rows []row) {
	for _, cells := range tableRow.FindAllStringSubmatch(page, -1) {
		r := row{kind: cells[1], stays: cells[3] == "Stays"}
		for _, pattern := range quoted.FindAllStringSubmatch(cells[2], -1) {
			r.patterns = append(r.patterns, pattern[1])
		}
		rows = append(rows, r)
	}
	return rows
}

// differences returns the lines that only one of the snapshots has, sorted.
func differences(a, b string) (items []string) {
	const inA, inB = 1, 2
	seen := map[string]int{}
	for bit, snapshot := range map[int]string{inA: a, inB: b} {
		for line := range strings.Lines(snapshot) {
			seen[strings.TrimSpace(line)] |= bit
		}
	}
	for item, in := range seen {
		if in != inA|inB {
			items = append(items, item)
		}
	}
	slices.Sort(items)
	return items
}
