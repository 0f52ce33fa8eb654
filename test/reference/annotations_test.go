package reference

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	annotationsPage = "docs/reference/annotations.md"
	// setByPicketPage has the annotations and labels that picket sets and users read.
	setByPicketPage = "docs/design/annotations.md"
	// formatsPage ends with the internal annotations and labels, below internalHeading.
	formatsPage     = "docs/design/formats.md"
	internalHeading = "\n## Internal annotations and labels\n"
)

var firstCell = regexp.MustCompile("(?m)^\\| `[^|]+")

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
	setByPicket, err := os.ReadFile("../../" + setByPicketPage)
	if err != nil {
		t.Fatal(err)
	}
	formats, err := os.ReadFile("../../" + formatsPage)
	if err != nil {
		t.Fatal(err)
	}
	_, internal, _ := strings.Cut(string(formats), internalHeading)
	unexplained := maps.Clone(inSource) // a name may have a row for each kind
	for _, name := range quotedName.FindAllStringSubmatch(strings.Join(firstCell.FindAllString(string(page)+string(setByPicket)+internal, -1), " "), -1) {
		if !inSource[name[1]] {
			t.Errorf("%s, %s or %s explains %s, which picket does not use", annotationsPage, setByPicketPage, formatsPage, name[1])
		}
		delete(unexplained, name[1])
	}
	for _, name := range slices.Sorted(maps.Keys(unexplained)) {
		t.Errorf("%s and %s have no row for %s; add an internal name to %s instead", annotationsPage, setByPicketPage, name, formatsPage)
	}
}
