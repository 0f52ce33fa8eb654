package reference

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

const module = "github.com/picketd/picket/"

// source is the type-checked code of picket and picketd.
type source struct {
	fset     *token.FileSet
	files    []*ast.File
	info     *types.Info
	packages map[string]*types.Package
	exports  types.Importer // of other modules
}

func (s *source) Import(path string) (*types.Package, error) {
	if p := s.packages[path]; p != nil {
		return p, nil
	}
	return s.exports.Import(path)
}

var loadOnce = sync.OnceValues(load)

func loadSource(t *testing.T) *source {
	t.Helper()
	if testing.Short() {
		t.Skip("type-checking the agent is slow with the race detector")
	}
	s, err := loadOnce()
	if err != nil {
		t.Fatal(err)
	}
	return s
}

type listedPackage struct {
	ImportPath, Dir, Export string
	GoFiles                 []string
}

func goList(args ...string) (list []listedPackage, err error) {
	cmd := exec.Command("go", append([]string{"list"}, args...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	for d := json.NewDecoder(bytes.NewReader(out)); err == nil && d.More(); {
		list = append(list, listedPackage{})
		err = d.Decode(&list[len(list)-1])
	}
	return list, err
}

// load checks picket's packages from source, and reads the types of other modules from Go's build cache.
func load() (*source, error) {
	all, err := goList("-deps", "-json=ImportPath,Dir,GoFiles", module+"cmd/picket", module+"cmd/picketd")
	if err != nil {
		return nil, err
	}
	var own []listedPackage
	args := []string{"-export", "-json=ImportPath,Export"}
	for _, p := range all {
		if strings.HasPrefix(p.ImportPath, module) {
			own = append(own, p)
		} else {
			args = append(args, p.ImportPath)
		}
	}
	others, err := goList(args...)
	if err != nil {
		return nil, err
	}
	exports := map[string]string{}
	for _, p := range others {
		exports[p.ImportPath] = p.Export
	}
	s := &source{fset: token.NewFileSet(), packages: map[string]*types.Package{}, info: &types.Info{
		Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{},
	}}
	s.exports = importer.ForCompiler(s.fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	for _, p := range own { // go list puts dependencies first
		if err := s.check(p); err != nil {
			return nil, fmt.Errorf("cannot type-check %s: %w", p.ImportPath, err)
		}
	}
	return s, nil
}

func (s *source) check(p listedPackage) (err error) {
	if _, err := os.ReadDir(p.Dir); err != nil { // so that a new file invalidates the cached result of the test
		return err
	}
	files := make([]*ast.File, len(p.GoFiles))
	for i, name := range p.GoFiles {
		if files[i], err = parser.ParseFile(s.fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution); err != nil {
			return err
		}
	}
	s.files = append(s.files, files...)
	s.packages[p.ImportPath], err = (&types.Config{Importer: s}).Check(p.ImportPath, s.fset, files, s.info)
	return err
}

// text returns the value of a constant string, and "" for other expressions.
func (s *source) text(e ast.Expr) string {
	if v := s.info.Types[e].Value; v != nil && v.Kind() == constant.String {
		return constant.StringVal(v)
	}
	return ""
}

// texts returns the values of all constant strings, sorted.
func (s *source) texts() []string {
	set := map[string]bool{}
	for e := range s.info.Types {
		set[s.text(e)] = true
	}
	return slices.Sorted(maps.Keys(set))
}

// inspect calls visit for every node of the source.
func (s *source) inspect(visit func(ast.Node)) {
	for _, file := range s.files {
		for n := range ast.Preorder(file) {
			visit(n)
		}
	}
}

// declaredIn returns the exported names of one file of a package.
func (s *source) declaredIn(path, file string) (list []types.Object) {
	scope := s.packages[path].Scope()
	for _, name := range scope.Names() {
		if o := scope.Lookup(name); o.Exported() && filepath.Base(s.fset.Position(o.Pos()).Filename) == file {
			list = append(list, o)
		}
	}
	return list
}

// member returns a field or method of a type, such as "k8s.io/api/core/v1", "Event", "Reason".
func (s *source) member(t *testing.T, path, typeName, name string) types.Object {
	t.Helper()
	p, err := s.Import(path)
	if err != nil || p.Scope().Lookup(typeName) == nil {
		t.Fatalf("cannot find the type %s in %s: %v", typeName, path, err)
	}
	field, _, _ := types.LookupFieldOrMethod(p.Scope().Lookup(typeName).Type(), true, p, name)
	if field == nil {
		t.Fatalf("%s has no field or method %s", typeName, name)
	}
	return field
}
