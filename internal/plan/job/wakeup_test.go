package job

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestJobQuestionsSetNoTimer follows the calls from wakeAt up to Plan. No function on the way may return a value, with which it could be a
// term of a condition, or be named like a question.
func TestJobQuestionsSetNoTimer(t *testing.T) {
	callers := callersByMethod(t)
	question := regexp.MustCompile(`^(is|are|has|can|cannot|may|needs|wants|awaits)[A-Z]`)
	seen := map[string]bool{}
	var visit func(callee string)
	visit = func(callee string) {
		for _, f := range callers[callee] {
			name := f.Name.Name
			if seen[name] {
				continue
			}
			seen[name] = true
			if name == "Plan" {
				continue
			}
			if question.MatchString(name) || f.Type.Results != nil {
				t.Errorf("%s answers a question and sets a timer through %s. Let the rule that waits call wakeAt.", name, callee)
			}
			visit(name)
		}
	}
	visit("wakeAt")
	if !seen["Plan"] {
		t.Error("Plan does not seem to set any timer")
	}
}

// callersByMethod returns the functions of the package that use a method, by the method's name.
func callersByMethod(t *testing.T) map[string][]*ast.FuncDecl {
	t.Helper()
	paths, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	callers := map[string][]*ast.FuncDecl{}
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
			if !ok {
				continue
			}
			for node := range ast.Preorder(f) {
				if selector, ok := node.(*ast.SelectorExpr); ok {
					callers[selector.Sel.Name] = append(callers[selector.Sel.Name], f)
				}
			}
		}
	}
	return callers
}
