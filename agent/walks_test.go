package agent_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"regexp"
	"strings"
	"testing"
)

// functionsOf returns the functions and methods of a package, as Type.name.
func functionsOf(t *testing.T, dir string) map[string]bool {
	t.Helper()
	files, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	functions := map[string]bool{}
	for _, f := range files {
		if !strings.HasSuffix(f.Name(), ".go") || strings.HasSuffix(f.Name(), "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), dir+"/"+f.Name(), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range file.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok {
				continue
			}
			name := f.Name.Name
			if f.Recv != nil {
				receiver, _, _ := strings.Cut(types.ExprString(f.Recv.List[0].Type), "[") // without type parameters
				name = strings.TrimPrefix(receiver, "*") + "." + name
			}
			functions[name] = true
		}
	}
	return functions
}

// TestWalks holds the walks in docs/design/glossary.md against the code. A walk stays short, and enters each package once.
func TestWalks(t *testing.T) {
	text, err := os.ReadFile("../docs/design/glossary.md")
	if err != nil {
		t.Fatal(err)
	}
	walks := strings.Split(string(text), "\n### ")[1:]
	if len(walks) != 2 {
		t.Fatalf("%d walks", len(walks))
	}
	for i, most := range []int{60, 90} {
		seen, count := map[string]bool{}, 0
		for _, row := range regexp.MustCompile("(?m)^\\| `([a-z/]+)` \\| (.*?) \\|").FindAllStringSubmatch(walks[i], -1) {
			dir := row[1]
			if seen[dir] {
				t.Errorf("walk %d enters %s twice", i+1, dir)
			}
			seen[dir] = true
			there := functionsOf(t, "../"+dir)
			for _, name := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(row[2], -1) {
				if count++; !there[name[1]] {
					t.Errorf("walk %d: there is no %s in %s", i+1, name[1], dir)
				}
			}
		}
		t.Logf("walk %d: %d functions", i+1, count)
		if count == 0 || count > most {
			t.Errorf("walk %d has %d functions, want at most %d", i+1, count, most)
		}
	}
}
