package recipes

import (
	"os"
	"path/filepath"
	"testing"
)

func TestBlockKeepsTheIndentationWithinAFence(t *testing.T) {
	const page = "a: prose\n\n```sh\ndate\n```\n\n1. Step\n\n   ```yaml\n   # comment\n   a:\n     b: c\n   d: e\n   ```\n\nprose\n"
	path := filepath.Join(t.TempDir(), "page.md")
	if err := os.WriteFile(path, []byte(page), 0o600); err != nil {
		t.Fatal(err)
	}
	for first, want := range map[string]string{"date": "date", "a:": "a:\n  b: c\nd: e", "prose": "", "b:": ""} {
		if got, err := Block(path, first); got != want || (err != nil) != (want == "") {
			t.Errorf("Block(%q) = %q, %v; want %q", first, got, err, want)
		}
	}
}
