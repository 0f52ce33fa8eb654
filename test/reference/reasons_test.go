package reference

import (
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"os"
	"regexp"
	"strings"
	"testing"
)

const (
	reasonsPage    = "docs/reference/reasons.md"
	reasonsPackage = module + "internal/protocol/reasons"
)

var (
	entryParts = regexp.MustCompile(`(?s)^(\S+)\n\n- \*\*Appears as:\*\* (.+)\n- \*\*Cause:\*\* .+\n- \*\*Fix:\*\* .+`)
	firstCell  = regexp.MustCompile("(?m)^\\| `[^|]+")
	quotedName = regexp.MustCompile("`([^` ]+)`")
)

// readReasons returns the line "Appears as" below each heading of the page, and all reasons that the page explains.
func readReasons(t *testing.T) (appearsAs map[string]string, explained map[string]bool) {
	page, err := os.ReadFile("../../" + reasonsPage)
	if err != nil {
		t.Fatal(err)
	}
	appearsAs, explained = map[string]string{}, map[string]bool{}
	lists := firstCell.FindAllString(string(page), -1)
	for _, entry := range strings.Split(string(page), "\n### ")[1:] {
		parts := entryParts.FindStringSubmatch(entry)
		if parts == nil || explained[parts[1]] {
			t.Errorf("%s: this entry is a duplicate, or lacks one of Appears as, Cause and Fix:\n%s", reasonsPage, entry)
			continue
		}
		appearsAs[parts[1]], explained[parts[1]] = strings.Join(strings.Fields(parts[2]), " "), true
		lists = append(lists, parts[2])
	}
	for _, name := range quotedName.FindAllStringSubmatch(strings.Join(lists, " "), -1) {
		explained[name[1]] = true
	}
	return appearsAs, explained
}

func TestEveryReasonHasCauseAndFix(t *testing.T) {
	s := loadSource(t)
	_, explained := readReasons(t)
	used := map[types.Object]bool{}
	for _, o := range s.info.Uses {
		used[o] = true
	}
	for _, o := range s.declaredIn(reasonsPackage, "reasons.go") {
		switch value := constant.StringVal(o.(*types.Const).Val()); {
		case value != o.Name():
			t.Errorf("reasons.%s must be named like its value, %s", o.Name(), value)
		case !explained[value]:
			t.Errorf("%s has no entry for %s", reasonsPage, value)
		case !used[o]:
			t.Errorf("nothing reports reasons.%s", value)
		}
	}
	for _, o := range s.declaredIn(module+"internal/advice/condition", "table.go") {
		if !used[o] {
			t.Errorf("nothing reports condition.%s: pass it to hosts.Manager.SetProblem", o.Name())
		}
	}
}

// A reason that is not in package reasons would get no entry in the page.
func TestReasonsAreConstants(t *testing.T) {
	s := loadSource(t)
	camelCase, isReason := regexp.MustCompile(`^[A-Z][A-Za-z]+$`), regexp.MustCompile(`^[rR]eason|Reason$`).MatchString
	check := func(name string, value ast.Expr) {
		_, literal := value.(*ast.BasicLit)
		isPlain := literal && s.info.TypeOf(value) == types.Typ[types.String] // not the reason of an API error, for example
		if isPlain && isReason(name) && camelCase.MatchString(s.text(value)) {
			t.Errorf("%s: %q needs a constant in package reasons", s.fset.Position(value.Pos()), s.text(value))
		}
	}
	s.inspect(func(n ast.Node) {
		switch n := n.(type) {
		case *ast.CallExpr:
			if f, ok := s.info.TypeOf(n.Fun).(*types.Signature); ok {
				for i, arg := range n.Args[:min(len(n.Args), f.Params().Len())] {
					check(f.Params().At(i).Name(), arg)
				}
			}
		case *ast.KeyValueExpr:
			check(lastName(n.Key), n.Value)
		case *ast.AssignStmt:
			for i, value := range n.Rhs {
				check(lastName(n.Lhs[i]), value)
			}
		case *ast.BinaryExpr:
			if n.Op == token.EQL || n.Op == token.NEQ {
				check(lastName(n.X), n.Y)
			}
		}
	})
}

// lastName returns x for the expressions x and a.x, and "" for others.
func lastName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}
