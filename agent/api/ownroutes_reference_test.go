package api

import (
	"go/ast"
	"go/parser"
	"go/token"
	"strings"
	"testing"

	"github.com/picketd/picket/test/reference"
)

const routesIntroduction = "# API routes\n" +
	"\n" +
	"picketd serves these routes in addition to the [Kubernetes resources](kinds.md#api-resources). To check your access, run a command\n" +
	"such as `picket auth can-i post /picket.io/v1/prune`.\n" +
	"\n" +
	"**Access** is the lowest [role](../users.md) that may use the route, or one of these values:\n" +
	"\n" +
	"- `socket`: only clients of the host's Unix socket.\n" +
	"- `own`: the route needs no client certificate, and authenticates the calling host itself.\n" +
	"\n" +
	"Pods cannot use these routes with their tokens. The [audit log](audit-log.md) records the writes of users, and downloads of backups.\n" +
	"\n"

func TestReferenceOfRoutes(t *testing.T) {
	purposes := readPurposes(t)
	if len(purposes) != len(ownRoutes) {
		t.Fatalf("found %d rows in ownroutes.go, but ownRoutes has %d", len(purposes), len(ownRoutes))
	}

	page := routesIntroduction + reference.Table("Method", "Path", "Access", "Purpose")
	for i, r := range ownRoutes {
		if purposes[i] == "" {
			t.Fatalf("%s %s needs a description: write a comment above its row in ownRoutes", r.method, r.pattern)
		}
		page += reference.Row(reference.Code(r.method), reference.Code(string(r.pattern)), reference.Code(accessOf(r)), purposes[i])
	}

	reference.Check(t, "routes.md", page)
}

func accessOf(r ownRoute) string {
	switch {
	case r.ownAuth:
		return "own"
	case r.socketOnly:
		return "socket"
	}
	return r.role.String()
}

// readPurposes returns the first paragraph of the comment above each row of ownRoutes, or "" for a row without a comment.
func readPurposes(t *testing.T) (purposes []string) {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, "ownroutes.go", nil, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}

	commentAbove := map[int]string{}
	for _, comment := range file.Comments {
		nextLine := fset.Position(comment.End()).Line + 1
		commentAbove[nextLine] = comment.Text()
	}

	for _, row := range rowsOfOwnRoutes(file) {
		line := fset.Position(row.Pos()).Line
		purpose, _, _ := strings.Cut(commentAbove[line], "\n\n")
		purposes = append(purposes, purpose)
	}
	return purposes
}

func rowsOfOwnRoutes(file *ast.File) []ast.Expr {
	for node := range ast.Preorder(file) {
		if spec, ok := node.(*ast.ValueSpec); ok && spec.Names[0].Name == "ownRoutes" {
			return spec.Values[0].(*ast.CompositeLit).Elts
		}
	}
	return nil
}
