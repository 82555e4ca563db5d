package promises

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/diarchy/diarchy"

// TestReleasedAPI compares today's API with the part of the previous release's that its user docs, generated projects and
// examples show. It does not use golang.org/x/exp/apidiff: a type may move to another package if an alias remains, but
// apidiff would report the move as a change.
//
// It is not parallel, because two calls of load at once would compile each package twice.
func TestReleasedAPI(t *testing.T) {
	packages := load(t)
	all := exported(t, packages)
	keep(t, "api", all, func(line string) string { return current(packages, line) })
	shown := promised(all, samples(t))
	record(t, "api", shown)
	checkUnshown(t, countUnshown(all, shown))
}

// exported returns the lines of all public packages' API.
func exported(t *testing.T, packages map[string]*types.Package) (lines []string) {
	for dir, p := range packages {
		if !isPublic(dir) {
			continue
		}
		a := api{dir: dir}
		for _, name := range p.Scope().Names() {
			if token.IsExported(name) {
				a.object(p.Scope().Lookup(name))
			}
		}
		for _, line := range a.lines {
			lines = append(lines, current(packages, line)) // a type argument may still be an alias
		}
	}
	if len(lines) < 1000 {
		t.Fatalf("only %d lines of API were found", len(lines))
	}
	return lines
}

// load reads the export data of the module's packages. It returns the packages by
// directory.
func load(t *testing.T) map[string]*types.Package {
	t.Helper()
	out := goTool(t, ".", "list", "-export", "-deps", "-f", "{{.ImportPath}} {{.DepOnly}} {{.Name}} {{.Export}}", "./...")
	files, ours := map[string]string{}, []string{}
	for line := range strings.Lines(out) {
		f := strings.Fields(line)
		if len(f) < 4 {
			continue // package unsafe and packages with only tests have no export data
		}
		files[f[0]] = f[3]
		if f[1] == "false" && f[2] != "main" {
			ours = append(ours, f[0])
		}
	}
	from := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
	packages := map[string]*types.Package{}
	for _, path := range ours {
		p, err := from.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		packages[directory(p)] = p
	}
	return packages
}

// directory returns the directory of a package in this module. For any other package it
// returns the import path.
func directory(p *types.Package) string {
	if p.Path() == module {
		return "diarchy"
	}
	return strings.TrimPrefix(p.Path(), module+"/")
}

var typeName = regexp.MustCompile(`([a-z][a-z0-9/]*)\.([A-Z]\w*)`)

// current replaces the names of types in a released line by the names that they have today.
func current(packages map[string]*types.Package, line string) string {
	dir, rest, _ := strings.Cut(line, ": ")
	return dir + ": " + typeName.ReplaceAllStringFunc(rest, func(name string) string {
		at := strings.LastIndexByte(name, '.')
		if p := packages[name[:at]]; p != nil {
			if o, ok := p.Scope().Lookup(name[at+1:]).(*types.TypeName); ok {
				return realName(o)
			}
		}
		return name
	})
}

func realName(o *types.TypeName) string {
	if n, ok := types.Unalias(o.Type()).(*types.Named); ok {
		o = n.Obj()
	}
	if o.Pkg() == nil {
		return o.Name()
	}
	return directory(o.Pkg()) + "." + o.Name()
}

// api collects a package's API, one line for each thing that programs can use.
type api struct {
	dir   string
	lines []string
}

func (a *api) add(format string, args ...any) {
	a.lines = append(a.lines, a.dir+": "+fmt.Sprintf(format, args...))
}

func (a *api) object(o types.Object) {
	switch o := o.(type) {
	case *types.Const:
		a.add("const %s %s", o.Name(), text(o.Type()))
	case *types.Var:
		a.add("var %s %s", o.Name(), text(o.Type()))
	case *types.Func:
		a.add("func %s%s", o.Name(), signature(o.Type()))
	case *types.TypeName:
		a.typeName(o)
	}
}

func (a *api) typeName(o *types.TypeName) {
	name, t := o.Name(), types.Unalias(o.Type())
	if message, _, _ := types.LookupFieldOrMethod(types.NewPointer(t), false, nil, "ProtoReflect"); message != nil {
		a.add("type %s is a message", name) // its fields are in messages.txt
		return
	}
	if real := realName(o); real != a.dir+"."+name {
		a.add("type %s = %s", name, real)
	}
	var parameters string
	if n, ok := t.(*types.Named); ok {
		parameters = typeParameters(n.TypeParams())
	}
	switch u := t.Underlying().(type) {
	case *types.Interface:
		a.add("type %s%s interface{%s}", name, parameters, a.toImplement(u))
	case *types.Struct:
		a.add("type %s%s struct", name, parameters)
		if parameters == "" && types.Comparable(t) {
			a.add("type %s is comparable", name)
		}
		a.fields(name, u)
	default:
		a.add("type %s%s %s", name, parameters, text(u))
	}
	a.methods(name, t)
}

// toImplement lists all methods of an interface. A new method would break programs that
// implement the interface. Generated service interfaces may get more methods, because
// their implementations embed a type that has all methods.
func (a *api) toImplement(u *types.Interface) string {
	if strings.HasSuffix(a.dir, "pb") {
		return "..."
	}
	var names []string
	for m := range u.Methods() {
		if !m.Exported() {
			return "methods of the package's own"
		}
		names = append(names, m.Name())
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

func (a *api) fields(name string, s *types.Struct) {
	for f := range s.Fields() {
		switch {
		case f.Exported() && f.Embedded():
			a.add("field %s.%s embedded %s", name, f.Name(), text(f.Type()))
		case f.Exported():
			a.add("field %s.%s %s", name, f.Name(), text(f.Type()))
		}
	}
}

// methods lists a type's methods, including promoted ones. A pointer also has the
// methods of its value.
func (a *api) methods(name string, t types.Type) {
	if types.IsInterface(t) {
		a.methodSet(name, t)
		return
	}
	a.methodSet(name, t)
	a.methodSet("*"+name, types.NewPointer(t))
}

func (a *api) methodSet(receiver string, t types.Type) {
	for m := range types.NewMethodSet(t).Methods() {
		if m.Obj().Exported() {
			a.add("method (%s) %s%s", receiver, m.Obj().Name(), signature(m.Type()))
		}
	}
}

func signature(t types.Type) string {
	s := t.(*types.Signature)
	return typeParameters(s.TypeParams()) + strings.TrimPrefix(text(s), "func")
}

func typeParameters(list *types.TypeParamList) string {
	if list.Len() == 0 {
		return ""
	}
	var all []string
	for p := range list.TypeParams() {
		all = append(all, p.Obj().Name()+" "+text(p.Constraint()))
	}
	return "[" + strings.Join(all, ", ") + "]"
}

// sameInEveryGo picks one name for each type whose printed name depends on the release of Go.
var sameInEveryGo = strings.NewReplacer(
	"interface{}", "any",
	"encoding/json/jsontext.Value", "encoding/json.RawMessage", // an alias since Go 1.27
)

func text(t types.Type) string {
	return sameInEveryGo.Replace(types.TypeString(nameless(t), directory))
}

// nameless removes the names of parameters from a type, because they may change.
func nameless(t types.Type) types.Type {
	switch t := t.(type) {
	case *types.Alias:
		return nameless(types.Unalias(t))
	case *types.Pointer:
		return types.NewPointer(nameless(t.Elem()))
	case *types.Slice:
		return types.NewSlice(nameless(t.Elem()))
	case *types.Map:
		return types.NewMap(nameless(t.Key()), nameless(t.Elem()))
	case *types.Chan:
		return types.NewChan(t.Dir(), nameless(t.Elem()))
	case *types.Signature:
		return types.NewSignatureType(nil, nil, nil, namelessAll(t.Params()), namelessAll(t.Results()), t.Variadic())
	}
	return t
}

func namelessAll(vars *types.Tuple) *types.Tuple {
	var out []*types.Var
	for v := range vars.Variables() {
		out = append(out, types.NewParam(token.NoPos, nil, "", nameless(v.Type())))
	}
	return types.NewTuple(out...)
}
