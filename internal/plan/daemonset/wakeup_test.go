package daemonset

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestQuestionsSetNoTimer finds each function that requests a plan, also through other functions. It must return nothing, so that it cannot
// be a term of a condition, and must not be named like a question.
func TestQuestionsSetNoTimer(t *testing.T) {
	functions := methodsOfThePlanner(t)
	setsTimer := map[string]bool{"wakeAt": true}
	for found := 0; found < len(setsTimer); {
		found = len(setsTimer)
		for name, f := range functions {
			ast.Inspect(f.Body, func(n ast.Node) bool {
				if selector, ok := n.(*ast.SelectorExpr); ok && setsTimer[selector.Sel.Name] {
					setsTimer[name] = true
				}
				return true
			})
		}
	}
	if !setsTimer["decide"] {
		t.Fatal("Plan does not seem to set any timer")
	}
	question := regexp.MustCompile(`^(is|has|can|may|needs|awaits)[A-Z]`)
	for _, name := range slices.Sorted(maps.Keys(setsTimer)) {
		if question.MatchString(name) || functions[name].Type.Results != nil {
			t.Errorf("%s answers a question and sets a timer. Let the rule that waits call wakeAt.", name)
		}
	}
}

// methodsOfThePlanner returns the methods of the types that can reach the timer, by name.
func methodsOfThePlanner(t *testing.T) map[string]*ast.FuncDecl {
	t.Helper()
	paths, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	methods := map[string]*ast.FuncDecl{}
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, declaration := range file.Decls {
			f, ok := declaration.(*ast.FuncDecl)
			if ok && slices.Contains([]string{"situation", "attempt", "planner"}, receiverOf(f)) {
				methods[f.Name.Name] = f
			}
		}
	}
	return methods
}

func receiverOf(f *ast.FuncDecl) string {
	if f.Recv == nil {
		return ""
	}
	return strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*")
}
