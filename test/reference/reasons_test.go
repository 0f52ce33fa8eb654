package reference

import (
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"regexp"
	"testing"
)

const reasonsPackage = module + "internal/protocol/reasons"

var quotedName = regexp.MustCompile("`([^` ]+)`")

// readReasons returns where each reason with an entry appears according to its comment, and all reasons that the comments explain.
func readReasons(t *testing.T) (appearsAs map[string]string, explained map[string]bool) {
	appearsAs = map[string]string{}
	explained = map[string]bool{}

	for _, section := range readSections(t) {
		for _, entry := range section.entries {
			for _, name := range entry.names {
				explained[name] = true
			}
			for _, quoted := range quotedName.FindAllStringSubmatch(entry.places(), -1) {
				explained[quoted[1]] = true
			}
			if !section.isTable() {
				appearsAs[entry.name()] = entry.places()
			}
		}
	}
	return appearsAs, explained
}

func TestEveryEntryHasCauseAndFix(t *testing.T) {
	entries := map[string]reasonEntry{}
	for _, section := range readSections(t) {
		if section.isTable() {
			continue
		}
		for _, entry := range section.entries {
			if _, found := entries[entry.name()]; found {
				t.Errorf("%s has two entries", entry.name())
			}
			entries[entry.name()] = entry
		}
	}

	for name, entry := range entries {
		if entry.fields[placesLabel] == "" || entry.fields[causeLabel] == "" {
			t.Errorf("the comment of %s needs %q and %q", name, placesLabel, causeLabel)
		}

		fix, owner := entry.fields[fixLabel], entry.fields[sharedFixLabel]
		switch {
		case (fix == "") == (owner == ""):
			t.Errorf("the comment of %s needs either %q or %q", name, fixLabel, sharedFixLabel)
		case owner != "" && entries[owner].fields[fixLabel] == "":
			t.Errorf("%s shares the fix of %s, which has no fix", name, owner)
		}
	}
}

func TestEveryReasonIsExplainedAndReported(t *testing.T) {
	s := loadSource(t)
	_, explained := readReasons(t)
	used := map[types.Object]bool{}
	for _, o := range s.info.Uses {
		used[o] = true
	}

	for _, file := range reasonFiles {
		for _, o := range s.declaredIn(reasonsPackage, file.name) {
			switch value := constant.StringVal(o.(*types.Const).Val()); {
			case value != o.Name():
				t.Errorf("reasons.%s must be named like its value, %s", o.Name(), value)
			case !explained[value]:
				t.Errorf("reasons.%s needs a comment", value)
			case !used[o]:
				t.Errorf("nothing reports reasons.%s", value)
			}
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
