package reference

import (
	"go/ast"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/internal/protocol/prunedlog"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// mayBeRead has the phrases that code looks for although picket's source also writes them, by the reason.
var mayBeRead = map[string][]string{
	"another program defines the text": {
		"back-off ", "more than 1 volume type", "`value` is not empty", "duplicate field", "rolled back", // Kubernetes
		"line ", "field ", " of type ", // the decoders of YAML and JSON
		"-----BEGIN ", "PRIVATE KEY", "ttrpc: closed", "failed to locate iptables", "-A CNI-HOSTPORT-DNAT", " --to-destination ",
	},
	"the kubelet's messages and the records of earlier releases have no field for a container's output": { // package containertext
		"readiness probe fail", " restarts", ": container ", " probe ", "errored and resulted in unknown state", "lifecycle hook ",
		"HTTP probe failed with statuscode: ", "exited with ", "connection refused", "timed out", "no output", reasons.ImageHealthCheck,
	},
	"it is part of a key, a stored command or a format": {
		" deleted", "join ", "renewed by picket:", "picket token create", "picket pki host", " --browser ", prunedlog.Notice,
	},
	"package api writes and reads one constant": {"picket does not allow pods to do this, regardless of RBAC: "},
}

var (
	// phrase matches a word beside a space, which a key or a code does not have.
	phrase = regexp.MustCompile(`[A-Za-z]{3} | [A-Za-z]{3}`)
	// searches matches the functions that look for their second argument in the first.
	searches = regexp.MustCompile(`^(strings|bytes)\.(Contains|Count|Cut|EqualFold|Has|Index|LastIndex|Replace|Split|Trim(Prefix|Suffix))`)
	// regexpSyntax separates the literal parts of a regular expression.
	regexpSyntax = regexp.MustCompile(`\\.|\[[^]]*]|\(\?\w*:?|[()|*+?.^$]`)
)

// sought returns the texts that a node looks for in other texts, by the expression that has them.
func (s *source) sought(n ast.Node) map[ast.Expr][]string {
	found := map[ast.Expr][]string{}
	add := func(root ast.Expr) {
		ast.Inspect(root, func(n ast.Node) bool {
			e, _ := n.(ast.Expr)
			if text := s.text(e); text != "" {
				found[e] = []string{text}
			}
			return found[e] == nil
		})
	}
	addLiterals := func(list ...ast.Expr) { // a named constant that is compared as a whole is a code
		for _, e := range list {
			if _, literal := e.(*ast.BasicLit); literal {
				add(e)
			}
		}
	}
	switch n := n.(type) {
	case *ast.CallExpr:
		switch name := types.ExprString(n.Fun); {
		case searches.MatchString(name):
			add(n.Args[1])
		case name == "regexp.MustCompile":
			found[n.Args[0]] = regexpSyntax.Split(s.text(n.Args[0]), -1)
		}
	case *ast.BinaryExpr:
		if n.Op == token.EQL || n.Op == token.NEQ {
			addLiterals(n.Y)
		}
	case *ast.SwitchStmt:
		for _, clause := range n.Body.List {
			if n.Tag != nil {
				addLiterals(clause.(*ast.CaseClause).List...)
			}
		}
	}
	return found
}

// The wording of a message may change in any release, so no code may search a text for a phrase that picket writes.
func TestNoCodeReadsOwnSentences(t *testing.T) {
	s := loadSource(t)
	sought, notWritten := map[ast.Expr][]string{}, map[ast.Node]bool{}
	s.inspect(func(n ast.Node) {
		maps.Copy(sought, s.sought(n))
		if d, ok := n.(*ast.GenDecl); ok && d.Tok == token.CONST { // only its uses count
			notWritten[d] = true
		}
	})
	var written strings.Builder
	for _, file := range s.files {
		ast.Inspect(file, func(n ast.Node) bool {
			e, _ := n.(ast.Expr)
			if notWritten[n] || sought[e] != nil {
				return false
			}
			if text := s.text(e); text != "" {
				written.WriteString(text + "\x00")
			}
			return true
		})
	}
	places := soughtByAnsible(t)
	for e, texts := range sought {
		for _, text := range texts {
			places[text] = s.fset.Position(e.Pos()).String()
		}
	}
	maps.DeleteFunc(places, func(text, _ string) bool {
		return !phrase.MatchString(text) || !strings.Contains(written.String(), text)
	})
	for _, text := range slices.Concat(slices.Collect(maps.Values(mayBeRead))...) {
		if places[text] == "" {
			t.Errorf("nothing reads %q: remove it from mayBeRead", text)
		}
		delete(places, text)
	}
	for text, place := range places {
		t.Errorf("%s reads %q, which picket writes: pass the fact as a field or a kind of error", place, text)
	}
}

// soughtByAnsible returns the texts that the role looks for in the output of commands, each with its file. A number ends a text.
func soughtByAnsible(t *testing.T) map[string]string {
	test := regexp.MustCompile(`'([^'\d]+)[^']*' (?:not )?in \S+\.std|search\('([^']+)'`)
	files, _ := filepath.Glob("../../deploy/ansible/roles/*/*/*.yml") // fails only for a bad pattern
	places := map[string]string{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range test.FindAllStringSubmatch(string(text), -1) {
			places[match[1]+match[2]] = file
		}
	}
	return places
}
