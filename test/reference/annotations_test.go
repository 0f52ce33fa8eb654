package reference

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const annotationsPage = "docs/reference/annotations.md"

var ownName = regexp.MustCompile(`^(picket\.io/[\w.-]+|\w+\.picket\.io/)$`) // a key, or a prefix of keys

func TestEveryAnnotationHasAnEntry(t *testing.T) {
	inSource := map[string]bool{}
	for _, text := range loadSource(t).texts() {
		if ownName.MatchString(text) {
			inSource[text] = true
		}
	}
	page, err := os.ReadFile("../../" + annotationsPage)
	if err != nil {
		t.Fatal(err)
	}
	unexplained := maps.Clone(inSource) // a name may have a row for each kind
	for _, name := range quotedName.FindAllStringSubmatch(strings.Join(firstCell.FindAllString(string(page), -1), " "), -1) {
		if !inSource[name[1]] {
			t.Errorf("%s explains %s, which picket does not use", annotationsPage, name[1])
		}
		delete(unexplained, name[1])
	}
	for _, name := range slices.Sorted(maps.Keys(unexplained)) {
		t.Errorf("%s has no row for %s", annotationsPage, name)
	}
}
