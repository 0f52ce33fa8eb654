package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"strings"
	"testing"
)

// onePackage is a types.Importer.
type onePackage struct{ *types.Package }

func (o onePackage) Import(string) (*types.Package, error) { return o.Package, nil }

func TestExposedBy(t *testing.T) {
	compile := func(path, source string, imported *types.Package) *types.Package {
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, path, source, 0)
		if err != nil {
			t.Fatal(err)
		}
		p, err := (&types.Config{Importer: onePackage{imported}}).Check(path, files, []*ast.File{file}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	inner := compile("m/internal/in", `package in
		type (Field struct{ Next *Field; hidden Hidden }; Result int; Key int; Promoted int; Argument int; Hidden int; Unused int)
		func (*Field) Method() ([]Result, error) { return nil, nil }`, nil)
	public := compile("m/public", `package public; import "m/internal/in"
		type embedded struct{ P in.Promoted }
		type list[T any] []T
		type Why struct{ embedded; Check *in.Field; hidden in.Hidden }
		type Callback interface{ Call(map[in.Key]list[in.Argument]) }
		func private() in.Hidden { return 0 }`, inner)
	got := strings.ReplaceAll(strings.Join(exposedBy("m", []*types.Package{inner, public}), " "), "./internal/in.", "")
	if want := "Argument Field Key Promoted Result"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
