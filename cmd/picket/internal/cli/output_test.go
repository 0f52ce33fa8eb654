package cli

import (
	"fmt"
	"testing"
)

func TestShellWords(t *testing.T) {
	got := ShellJoin([]string{"a", "--b=c/d", "it's $HOME", ""})
	if want := `a --b=c/d 'it'\''s $HOME' ''`; fmt.Sprint(got) != want {
		t.Errorf("%s, not %s", got, want)
	}
}
