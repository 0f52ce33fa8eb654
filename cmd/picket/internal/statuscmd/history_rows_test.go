package statuscmd

import (
	"strings"
	"testing"

	"github.com/picketd/picket/internal/protocol/history"
)

func TestALineBreakBeginsNoRowOfTheHistory(t *testing.T) {
	const text = "a\nb\tc"
	change := history.Change{File: text, Changed: []string{text}, Claim: history.Claim{User: text}}
	change.Cause = text
	var out strings.Builder
	if err := printHistory(history.List{Changes: []history.Change{change}}, &out); err != nil {
		t.Fatal(err)
	}
	if strings.Count(out.String(), "a b c") != 4 {
		t.Errorf("want the file, the change, the claim and the cause in one cell each:\n%s", &out)
	}
}
