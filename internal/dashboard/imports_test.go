package dashboard

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// In a cycle, the order of loading decides whether a script finds the constants of another script initialized.
func TestScriptsHaveNoImportCycle(t *testing.T) {
	staticImport := regexp.MustCompile(`\b(?:from|import)\s*["'](\.[^"']+)["']`)
	checked := map[string]bool{}
	var visit func(file string, importers []string)
	visit = func(file string, importers []string) {
		if i := slices.Index(importers, file); i >= 0 {
			t.Fatalf("import cycle: %s -> %s; move what they share to another file", strings.Join(importers[i:], " -> "), file)
		}
		if checked[file] {
			return
		}
		checked[file] = true
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range staticImport.FindAllStringSubmatch(string(source), -1) {
			visit(filepath.Join(filepath.Dir(file), match[1]), append(importers, file))
		}
	}
	visit("web/app.js", nil)
	files, _ := filepath.Glob("web/*.js") // fails only for a bad pattern
	for _, file := range files {
		if !checked[file] {
			t.Errorf("no import leads from app.js to %s, so it is not checked", file)
		}
	}
}
