package reference

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/diff"
)

const header = "<!-- Generated from the source by `make reference`. Do not edit. -->\n\n"

// Check fails the test unless a page in docs/reference has the text. With PICKET_UPDATE_REFERENCE=1, it writes the page instead.
func Check(t *testing.T, name, text string) {
	t.Helper()
	path, want := filepath.Join(repositoryRoot(t), "docs", "reference", name), []byte(header+text)
	if os.Getenv("PICKET_UPDATE_REFERENCE") == "1" {
		if err := os.WriteFile(path, want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	have, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("%v. Run: make reference", err)
	}
	if changes := diff.Diff(name, have, "generated", want); changes != nil {
		t.Errorf("docs/reference/%s is not current. Run: make reference\n%s", name, changes)
	}
}

func repositoryRoot(t *testing.T) string {
	for dir := "."; len(dir) < 64; dir = filepath.Join(dir, "..") {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	t.Fatal("no go.mod above the working directory")
	return ""
}

// markup matches a code span, a link, or a character that Markdown would interpret. An underscore within a word is harmless.
var markup = regexp.MustCompile("`[^`]*`|\\]\\([^)]*\\)|[*<]|\\B_\\b|\\b_")

// Escape protects plain text, such as a help text, from being read as emphasis or HTML. It leaves code spans and links alone.
func Escape(text string) string {
	return markup.ReplaceAllStringFunc(text, func(match string) string {
		if len(match) > 1 {
			return match
		}
		return `\` + match
	})
}

// Table returns the first two lines of a table.
func Table(headings ...string) string {
	return Row(headings...) + strings.Repeat("|---", len(headings)) + "|\n"
}

// Row returns a line of a table.
func Row(cells ...string) string {
	line := "|"
	for _, cell := range cells {
		line += " " + strings.ReplaceAll(Escape(strings.Join(strings.Fields(cell), " ")), "|", `\|`) + " |"
	}
	return line + "\n"
}

// Code returns names as a list of code spans.
func Code(names ...string) string {
	if joined := strings.Join(names, "`, `"); joined != "" {
		return "`" + joined + "`"
	}
	return ""
}
