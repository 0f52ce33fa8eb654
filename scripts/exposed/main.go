// Command exposed lists the types of internal packages that other modules can use, because an exported name leads to them. Their exported
// fields and methods must stay compatible. It reads the module in the working directory, and prints names as apidiff does.
//
//	exposed HELPERS
//
// HELPERS is a regular expression for the packages that promise nothing.
package main

import (
	"fmt"
	"go/types"
	"log"
	"os"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/tools/go/packages"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: exposed HELPERS")
	}
	helpers := regexp.MustCompile(os.Args[1])
	loaded, err := packages.Load(&packages.Config{Mode: packages.NeedName | packages.NeedTypes | packages.NeedModule}, "./...")
	if err != nil {
		log.Fatalf("cannot load the module: %v", err)
	}
	if len(loaded) == 0 || packages.PrintErrors(loaded) > 0 {
		log.Fatal("the working directory has no module that compiles")
	}
	var promised []*types.Package
	for _, p := range loaded {
		if !helpers.MatchString(p.PkgPath) {
			promised = append(promised, p.Types)
		}
	}
	for _, name := range exposedBy(loaded[0].Module.Path, promised) {
		fmt.Println(name)
	}
}

// exposedBy returns the sorted names of the module's internal types to which its public packages lead.
func exposedBy(module string, all []*types.Package) []string {
	w := walker{module: module, seen: map[*types.Named]bool{}}
	for _, p := range all {
		if isInternal(p) {
			continue
		}
		for _, name := range p.Scope().Names() {
			w.visitExported(p.Scope().Lookup(name))
		}
	}
	slices.Sort(w.exposed)
	return w.exposed
}

func isInternal(p *types.Package) bool { return strings.Contains(p.Path()+"/", "/internal/") }

// walker follows all that a program can reach from a type without naming another type.
type walker struct {
	module  string
	seen    map[*types.Named]bool
	exposed []string
}

func (w *walker) visitExported(o types.Object) {
	if o.Exported() {
		w.visit(o.Type())
	}
}

func (w *walker) visit(t types.Type) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		for argument := range t.TypeArgs().Types() {
			w.visit(argument)
		}
		w.visitDeclared(t.Origin())
	case *types.Struct:
		for field := range t.Fields() {
			if field.Exported() || field.Embedded() {
				w.visit(field.Type())
			}
		}
	case *types.Interface:
		for method := range t.Methods() {
			w.visitExported(method)
		}
	case *types.Signature:
		w.visit(t.Params())
		w.visit(t.Results())
	case *types.Tuple:
		for v := range t.Variables() {
			w.visit(v.Type())
		}
	case *types.Map:
		w.visit(t.Key())
		w.visit(t.Elem())
	case interface{ Elem() types.Type }: // a pointer, a slice, an array or a channel
		w.visit(t.Elem())
	}
}

func (w *walker) visitDeclared(t *types.Named) {
	p := t.Obj().Pkg()
	if w.seen[t] || p == nil || !strings.HasPrefix(p.Path(), w.module+"/") {
		return
	}
	w.seen[t] = true
	if isInternal(p) {
		w.exposed = append(w.exposed, "."+strings.TrimPrefix(p.Path(), w.module)+"."+t.Obj().Name())
	}
	w.visit(t.Underlying())
	for method := range t.Methods() {
		w.visitExported(method)
	}
}
