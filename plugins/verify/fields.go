package verify

import (
	"go/ast"
	"go/token"
	"go/types"
	"iter"
	"reflect"
	"slices"
)

// fields finds fields that the machine's methods change but that no snapshot contains: Snapshot and
// the functions that it calls do not mention them, or their encoder leaves them out. A field that
// Restore computes, such as an index, need not be in a snapshot.
func (s *scan) fields(files []*ast.File) {
	bodies := map[types.Object]*ast.FuncDecl{}
	for _, f := range files {
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && fn.Body != nil {
				bodies[s.info.Defs[fn.Name]] = fn
			}
		}
	}
	for _, snapshot := range bodies {
		machine := s.receiver(snapshot)
		if machine == nil || snapshot.Name.Name != "Snapshot" {
			continue
		}
		var restoring []*ast.FuncDecl
		for _, fn := range bodies {
			if s.receiver(fn) == machine && fn.Name.Name == "Restore" {
				restoring = s.reached(fn, bodies)
			}
		}
		saving := s.reached(snapshot, bodies)
		saved, all := s.mentioned(saving, machine)
		hidden, computed := s.hidden(saving), s.computed(restoring)
		for _, fn := range bodies {
			if slices.Contains([]string{"Open", "Restore", "Close"}, fn.Name.Name) {
				continue
			}
			ast.Inspect(fn.Body, func(n ast.Node) bool {
				for _, x := range s.changed(n) {
					for owner, field := range s.path(x) {
						switch {
						case saved[field] || computed[field]:
						case hidden[field]:
							s.add(x, unsaved, "", `changes %s, which the snapshot's encoder leaves out: it is not exported, or has the tag "-"`, field.Name())
						case !all && owner == machine && s.receiver(fn) == machine:
							s.add(x, unsaved, "", "changes %s, which Snapshot does not mention", field.Name())
						}
					}
				}
				return true
			})
		}
	}
}

// receiver returns the type of a method's receiver, nil for a function.
func (s *scan) receiver(fn *ast.FuncDecl) *types.TypeName {
	if fn.Recv == nil {
		return nil
	}
	return named(s.info.TypeOf(fn.Recv.List[0].Type))
}

func named(t types.Type) *types.TypeName {
	if p, ok := t.(*types.Pointer); ok {
		t = p.Elem()
	}
	if n, ok := t.(*types.Named); ok {
		return n.Obj()
	}
	return nil
}

// changed returns the expressions that a statement assigns to, or adds a timer or a call to.
func (s *scan) changed(n ast.Node) []ast.Expr {
	switch n := n.(type) {
	case *ast.AssignStmt:
		return n.Lhs
	case *ast.IncDecStmt:
		return []ast.Expr{n.X}
	case *ast.SelectorExpr:
		if s.names(n, "fsm.Set", "fsm.Wait") {
			return []ast.Expr{n.X}
		}
	}
	return nil
}

// names reports whether x is one of the given functions or methods, each named after its package.
func (s *scan) names(x ast.Expr, functions ...string) bool {
	selector, ok := x.(*ast.SelectorExpr)
	if !ok {
		return false
	}
	f, ok := s.info.Uses[selector.Sel].(*types.Func)
	return ok && f.Pkg() != nil && slices.Contains(functions, f.Pkg().Name()+"."+f.Name())
}

// path yields the fields that lead to an expression, each with the type that has it. For
// m.store[item].Count these are "Count", and then "store".
func (s *scan) path(x ast.Expr) iter.Seq2[*types.TypeName, *types.Var] {
	return func(yield func(*types.TypeName, *types.Var) bool) {
		for {
			switch y := ast.Unparen(x).(type) {
			case *ast.IndexExpr:
				x = y.X
			case *ast.StarExpr:
				x = y.X
			case *ast.SelectorExpr:
				if field, ok := s.info.Uses[y.Sel].(*types.Var); ok && !yield(named(s.info.TypeOf(y.X)), field) {
					return
				}
				x = y.X
			default:
				return
			}
		}
	}
}

// reached returns a function, and all that it calls in its package.
func (s *scan) reached(from *ast.FuncDecl, bodies map[types.Object]*ast.FuncDecl) []*ast.FuncDecl {
	all := []*ast.FuncDecl{from}
	for i := 0; i < len(all); i++ {
		inspect(all[i:i+1], func(id *ast.Ident) {
			if fn := bodies[s.info.Uses[id]]; fn != nil && !slices.Contains(all, fn) {
				all = append(all, fn)
			}
		})
	}
	return all
}

// inspect visits the nodes of one type in the bodies of functions.
func inspect[N ast.Node](functions []*ast.FuncDecl, visit func(N)) {
	for _, fn := range functions {
		for n := range ast.Preorder(fn.Body) {
			if n, ok := n.(N); ok {
				visit(n)
			}
		}
	}
}

// mentioned returns the fields that functions use. The result "all" is true if the whole machine is
// passed on, for example to an encoder.
func (s *scan) mentioned(functions []*ast.FuncDecl, machine *types.TypeName) (fields map[*types.Var]bool, all bool) {
	fields = map[*types.Var]bool{}
	selected := map[ast.Expr]bool{}
	inspect(functions, func(n *ast.SelectorExpr) {
		selected[n.X] = true
		if field, ok := s.info.Uses[n.Sel].(*types.Var); ok {
			fields[field] = true
		}
	})
	inspect(functions, func(n *ast.Ident) {
		if v, ok := s.info.Uses[n].(*types.Var); ok && !v.IsField() && !selected[n] && named(v.Type()) == machine {
			all = true
		}
	})
	return fields, all
}

// computed returns the fields that functions change, other than by resetting them.
func (s *scan) computed(functions []*ast.FuncDecl) map[*types.Var]bool {
	fields := map[*types.Var]bool{}
	inspect(functions, func(n ast.Node) {
		for i, x := range s.changed(n) {
			_, whole := x.(*ast.SelectorExpr)
			if a, ok := n.(*ast.AssignStmt); ok && whole && a.Tok == token.ASSIGN && i < len(a.Rhs) && !s.readsVariable(a.Rhs[i]) {
				continue
			}
			for _, field := range s.path(x) {
				fields[field] = true
			}
		}
	})
	return fields
}

func (s *scan) readsVariable(x ast.Expr) bool {
	for n := range ast.Preorder(x) {
		if id, ok := n.(*ast.Ident); ok {
			if _, ok := s.info.Uses[id].(*types.Var); ok {
				return true
			}
		}
	}
	return false
}

// hidden returns the fields that JSON or gob leaves out of the values that functions encode.
func (s *scan) hidden(functions []*ast.FuncDecl) map[*types.Var]bool {
	fields, seen := map[*types.Var]bool{}, map[types.Type]bool{}
	var walk func(t types.Type, isJSON bool)
	walk = func(t types.Type, isJSON bool) {
		if t == nil || seen[t] || encodesItself(t) {
			return
		}
		seen[t] = true
		switch t := t.Underlying().(type) {
		case interface{ Elem() types.Type }:
			walk(t.Elem(), isJSON)
		case *types.Struct:
			for i := range t.NumFields() {
				f := t.Field(i)
				if fields[f] = !f.Exported() && !f.Embedded() || isJSON && reflect.StructTag(t.Tag(i)).Get("json") == "-"; !fields[f] {
					walk(f.Type(), isJSON)
				}
			}
		}
	}
	inspect(functions, func(call *ast.CallExpr) {
		if isJSON := s.names(call.Fun, "fsm.SnapshotJSON", "json.Marshal", "json.Encode"); len(call.Args) == 1 && (isJSON || s.names(call.Fun, "fsm.SnapshotGob", "gob.Encode")) {
			walk(s.info.TypeOf(call.Args[0]), isJSON)
		}
	})
	return fields
}

func encodesItself(t types.Type) bool {
	return slices.ContainsFunc([]string{"MarshalJSON", "MarshalText", "MarshalBinary", "GobEncode"}, func(name string) bool {
		method, _, _ := types.LookupFieldOrMethod(t, true, nil, name)
		return method != nil
	})
}
