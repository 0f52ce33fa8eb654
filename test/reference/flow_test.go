package reference

import (
	"go/ast"
	"go/types"
	"path/filepath"
	"slices"
)

// flow finds the constants that can reach a variable. It ignores the order of statements, and treats a field of all values of a struct
// type as one variable, and a slice or map as one variable with its elements. So it finds too much rather than too little.
type flow struct {
	*source
	inputs  map[types.Object][]input      // what is assigned to each variable, field, parameter and result
	methods map[string][]*types.Signature // by name
}

// input is an expression, or one of its results.
type input struct {
	expr   ast.Expr
	result int
	normal bool // it follows the event type Normal in a call or a literal
}

func newFlow(s *source) *flow {
	f := &flow{source: s, inputs: map[types.Object][]input{}, methods: map[string][]*types.Signature{}}
	var calls []*ast.CallExpr
	for _, file := range s.files {
		ast.PreorderStack(file, nil, func(n ast.Node, stack []ast.Node) bool {
			if call, ok := n.(*ast.CallExpr); ok {
				calls = append(calls, call)
			} else if decl, ok := n.(*ast.FuncDecl); ok && decl.Recv != nil {
				f.methods[decl.Name.Name] = append(f.methods[decl.Name.Name], f.info.TypeOf(decl.Name).(*types.Signature))
			}
			f.addAssignments(n, stack)
			return true
		})
	}
	// Functions are passed as arguments too, so each round can find more targets for the calls of function values.
	type edge struct {
		call   *ast.CallExpr
		target *types.Signature
	}
	for done, known := map[edge]bool{}, -1; known != len(done); {
		known = len(done)
		for _, call := range calls {
			for _, target := range f.targets(call) {
				if !done[edge{call, target}] {
					done[edge{call, target}] = true
					f.assign(slices.Collect(target.Params().Variables()), call.Args)
				}
			}
		}
	}
	return f
}

func (f *flow) addAssignments(n ast.Node, stack []ast.Node) {
	switch n := n.(type) {
	case *ast.AssignStmt:
		f.assign(variables(f, n.Lhs...), n.Rhs)
	case *ast.ValueSpec:
		f.assign(variables(f, n.Names...), n.Values)
	case *ast.RangeStmt:
		f.add(variables(f, n.Value)[0], input{expr: n.X})
	case *ast.CompositeLit:
		if s, ok := deref(f.info.TypeOf(n)).Underlying().(*types.Struct); ok {
			fields, values := slices.Collect(s.Fields()), slices.Clone(n.Elts)
			for i, element := range n.Elts {
				if pair, ok := element.(*ast.KeyValueExpr); ok {
					fields[i], values[i] = variables(f, pair.Key)[0], pair.Value
				}
			}
			f.assign(fields[:len(values)], values)
		}
	case *ast.ReturnStmt:
		var function types.Type
		for _, outer := range stack {
			switch outer := outer.(type) {
			case *ast.FuncDecl:
				function = f.info.TypeOf(outer.Name)
			case *ast.FuncLit:
				function = f.info.TypeOf(outer)
			}
		}
		f.assign(slices.Collect(function.(*types.Signature).Results().Variables()), n.Results)
	}
}

func deref(t types.Type) types.Type {
	if p, ok := t.(*types.Pointer); ok {
		return p.Elem()
	}
	return t
}

// variables returns the variable that each expression refers to, or nil.
func variables[E ast.Expr](f *flow, list ...E) []*types.Var {
	found := make([]*types.Var, len(list))
	for i, e := range list {
		found[i], _ = f.object(e).(*types.Var)
	}
	return found
}

func (f *flow) object(e ast.Expr) types.Object {
	switch e := e.(type) {
	case *ast.Ident:
		return f.info.ObjectOf(e)
	case *ast.SelectorExpr:
		return f.info.ObjectOf(e.Sel)
	case *ast.IndexExpr:
		return f.object(e.X)
	case *ast.SliceExpr:
		return f.object(e.X)
	}
	return nil
}

func (f *flow) add(v *types.Var, in input) {
	if v != nil {
		f.inputs[v.Origin()] = append(f.inputs[v.Origin()], in)
	}
}

func (f *flow) assign(to []*types.Var, from []ast.Expr) {
	if len(to) == 0 {
		return
	}
	if len(from) == 1 {
		if _, several := f.info.TypeOf(from[0]).(*types.Tuple); several {
			for i, v := range to {
				f.add(v, input{expr: from[0], result: i})
			}
			return
		}
	}
	for i, e := range from { // the last parameter may be variadic
		f.add(to[min(i, len(to)-1)], input{expr: e, normal: i > 0 && f.text(from[i-1]) == "Normal"})
	}
}

// targets returns the functions that a call can invoke.
func (f *flow) targets(call *ast.CallExpr) (found []*types.Signature) {
	if !f.info.Types[call.Fun].IsValue() {
		return nil
	}
	f.trace(input{expr: call.Fun}, map[input]bool{}, func(in input) bool {
		if literal, ok := in.expr.(*ast.FuncLit); ok {
			found = append(found, f.info.TypeOf(literal).(*types.Signature))
		} else if fn, ok := f.object(in.expr).(*types.Func); ok {
			found = append(found, f.implementations(fn)...)
		}
		return true
	})
	return found
}

// implementations returns a function itself, or for a method of an interface, all methods with the same name and signature.
func (f *flow) implementations(fn *types.Func) []*types.Signature {
	if receiver := fn.Signature().Recv(); receiver == nil || !types.IsInterface(receiver.Type()) {
		return []*types.Signature{fn.Origin().Signature()}
	}
	return slices.DeleteFunc(slices.Clone(f.methods[fn.Name()]), func(s *types.Signature) bool { return !types.Identical(s, fn.Signature()) })
}

// trace calls visit for a value and, unless visit returns false, for all values that it is copied from.
func (f *flow) trace(in input, seen map[input]bool, visit func(input) bool) {
	if seen[in] {
		return
	}
	if seen[in] = true; !visit(in) {
		return
	}
	for _, next := range f.origins(in) {
		next.normal = next.normal || in.normal
		f.trace(next, seen, visit)
	}
}

// copying has the library functions that return their arguments.
var copying = []string{"append", "cmp.Or", "slices.Concat"}

// origins returns the values that a value is copied from. There are none for a constant, and for a value that is computed.
func (f *flow) origins(in input) (found []input) {
	if f.info.Types[in.expr].Value != nil {
		return nil
	}
	var parts []ast.Expr
	switch e := in.expr.(type) {
	case *ast.CompositeLit:
		parts = e.Elts
	case *ast.KeyValueExpr:
		parts = []ast.Expr{e.Value}
	case *ast.CallExpr:
		if f.info.Types[e.Fun].IsType() || slices.Contains(copying, types.ExprString(e.Fun)) {
			parts = e.Args
		} else if fn, ok := f.object(e.Fun).(*types.Func); ok && in.result < fn.Signature().Results().Len() {
			return f.inputs[fn.Origin().Signature().Results().At(in.result)]
		}
	default:
		if v, ok := f.object(e).(*types.Var); ok {
			return f.inputs[v.Origin()]
		}
	}
	for _, part := range parts {
		found = append(found, input{expr: part})
	}
	return found
}

// describe returns the file and the text of an expression.
func (f *flow) describe(e ast.Expr) string {
	return filepath.Base(f.fset.Position(e.Pos()).Filename) + ": " + types.ExprString(e)
}
