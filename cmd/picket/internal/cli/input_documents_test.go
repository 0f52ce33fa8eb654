package cli

import (
	"strings"
	"testing"
)

func TestLargeFilesOfSmallObjectsAreWithinTheLimits(t *testing.T) {
	realLimits := documentLimits
	t.Cleanup(func() { documentLimits = realLimits })
	documentLimits.Values = 1000

	dashboard := strings.Repeat("a * b,", 500)
	const list = "apiVersion: v1\nkind: List\nitems:"
	variables := "- env:\n" + strings.Repeat("  - name: a\n    value: b\n", 100)
	for name, text := range map[string]string{
		"a stream of jq":       strings.Repeat(`{"data": {"a": "`+dashboard+`", "b": [`+strings.Repeat("{},", 100)+"{}]}}\n", 15),
		"the output of kyaml":  "---\n{\n  items: [" + strings.Repeat(`{data: {a: "`+dashboard+`"}},`+"\n", 10) + "],\n}\n",
		"a List of dashboards": list + "\n\n" + strings.Repeat("- data:\n    a: |\n      "+dashboard+"\n", 10),
		"a List of get":        list + "\n" + strings.Repeat(variables, 5),
		"a List with comments": list + " # all\n\n# generated\n" + strings.Repeat(variables, 20),
	} {
		if err := CheckDocuments(name, []byte(text)); err != nil {
			t.Error(err)
		}
	}
}
