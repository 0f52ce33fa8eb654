package manual

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// isForUsers reports whether a page is for those who run picket, as opposed to those who work on it.
func isForUsers(name string) bool {
	return !strings.HasPrefix(name, "docs/design/") && !slices.Contains([]string{"CONTRIBUTING.md", "CHANGELOG.md", "docs/measurements.md"}, name)
}

var (
	testName = regexp.MustCompile(`\b(Test|Benchmark|Fuzz)[A-Z]\w+`)
	// Hashes in the output of commands are those of revisions, keys and images, so only prose is searched for commits.
	commitHash  = regexp.MustCompile(`(?:^|[\s(\x60])([0-9a-f]{7,8}|[0-9a-f]{40})(?:$|[\s).,;\x60])`)
	nonstandard = regexp.MustCompile(`(?i)\b(anew|hear|hears|heard|(?-i:unheard)|(take|takes|taken|took) up|goes on|stands still|set aside|in force|thief)\b`)
)

func TestUserPagesUseStandardTerms(t *testing.T) {
	pages := readPages(t)
	for _, name := range slices.Sorted(maps.Keys(pages)) {
		if !isForUsers(name) {
			continue
		}
		fenced := false
		for i, line := range strings.Split(pages[name].text, "\n") {
			fenced = fenced != strings.HasPrefix(strings.TrimSpace(line), "```")
			if word := nonstandard.FindString(line); word != "" {
				t.Errorf("%s:%d: replace %q with the standard term", name, i+1, word)
			}
			if test := testName.FindString(line); test != "" {
				t.Errorf("%s:%d: the name of a test, %s, belongs in docs/design", name, i+1, test)
			}
			for _, match := range commitHash.FindAllStringSubmatch(line, -1) {
				if hash := match[1]; !fenced && strings.ContainsAny(hash, "abcdef") && strings.ContainsAny(hash, "0123456789") {
					t.Errorf("%s:%d: the commit %s belongs in CHANGELOG.md or docs/design", name, i+1, hash)
				}
			}
		}
	}
}

var waitingHelm = regexp.MustCompile("\\bhelm [^`|\n]*--(wait|atomic|rollback-on-failure)[^`|\n]*")

// Helm's default timeout is too short for an update in waves.
func TestHelmCommandsThatWaitHaveATimeout(t *testing.T) {
	for name, p := range readPages(t) {
		for _, command := range waitingHelm.FindAllString(strings.ReplaceAll(p.text, "\\\n", ""), -1) {
			if isForUsers(name) && !strings.Contains(command, "--timeout") {
				t.Errorf("%s: %q has no --timeout", name, command)
			}
		}
	}
}
