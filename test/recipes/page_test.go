package recipes

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"
)

func TestParseFindsEveryFormOfCommand(t *testing.T) {
	const page = "# One\n\nRun `picket get\nnodes`, not `picket`, `a: b` or `x`.\n\n    ls -l    # why\n\n" +
		"## Two\n\n1. `cp a b`\n\n| a | `jq . f \\| age -d` |\n\n```sh\n# first\ndate\n```"
	want := []Section{
		{},
		{"One", []string{"picket get nodes", "ls -l    # why"}, []int{0}},
		{"Two", []string{"cp a b", "jq . f | age -d", "# first", "date"}, []int{0, 1}},
	}
	if got := parse(page); !reflect.DeepEqual(got, want) {
		t.Errorf("got %#v, want %#v", got, want)
	}
}

func TestFirstPagesDoNotMentionLevels(t *testing.T) {
	for _, page := range []string{"README.md", "SECURITY.md", "docs/theft.md", "docs/install.md", "docs/ansible.md"} {
		text, err := os.ReadFile(filepath.Join("../..", page))
		if err != nil {
			t.Fatal(err)
		}
		for _, line := range LevelMentions(string(text)) {
			t.Errorf("%s: %s", page, line)
		}
	}
}
