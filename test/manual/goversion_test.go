package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestTheVersionOfGoIsThatOfTheModule(t *testing.T) {
	version := regexp.MustCompile(`(?m)^go (\d+\.\d+)`).FindStringSubmatch(readProjectFile(t, "go.mod"))[1]
	for file, want := range map[string]string{"README.md": "[Go " + version + "]", ".github/workflows/ci.yml": `GO_VERSION: "` + version + `"`} {
		if !strings.Contains(readProjectFile(t, file), want) {
			t.Errorf("%s does not have %s", file, want)
		}
	}
}

func TestMakeExplainsThatGoIsTooOld(t *testing.T) {
	dir := t.TempDir()
	for file, text := range map[string]string{"Makefile": readProjectFile(t, "Makefile"), "go.mod": "module future\n\ngo 1.999.0\n"} {
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(t.Context(), "make", "--dry-run", "--directory", dir, "run")
	cmd.Env = append(os.Environ(), "GOTOOLCHAIN=local")
	if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "needs Go 1.999.0 or later, first in PATH. Install it as https") {
		t.Errorf("make printed %q: %v", out, err)
	}
}

func readProjectFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../..", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
