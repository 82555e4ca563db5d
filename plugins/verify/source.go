package verify

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/app/library"
)

// A Suspect is a place in a plugin's source that may make replicas differ.
type Suspect struct {
	Cause string `json:"cause"`
	File  string `json:"file"`
	Line  int    `json:"line"`
	// What describes the code, for example "calls time.Now".
	What string `json:"what"`
	// variable is the environment variable that the code reads.
	variable string
}

func (s Suspect) String() string { return fmt.Sprintf("%s:%d %s", s.File, s.Line, s.What) }

// listed is the output of 'go list' for a package.
type listed struct {
	ImportPath, Dir, Export string
	GoFiles, CgoFiles       []string
	ImportMap               map[string]string
	Module                  *struct {
		Main bool
		Dir  string
	}
}

// An analysis is what the source of a program tells.
type analysis struct {
	suspects []Suspect
	commands []string // see commands.go
}

// analyse reads the source of the Go program in dir: its package, and the packages
// of its module below dir. It gets the types of all other packages from the compiler's
// export data.
func analyse(ctx context.Context, dir string) (a analysis, err error) {
	if dir == "" {
		return a, nil
	}
	dir, err = filepath.Abs(dir)
	if err != nil {
		return a, err
	}
	env, release, err := library.GoEnv(ctx, dir)
	if err != nil {
		return a, err
	}
	defer release()
	list := exec.CommandContext(ctx, "go", "list", "-deps", "-export", "-json=ImportPath,Dir,Export,GoFiles,CgoFiles,ImportMap,Module", ".")
	list.Dir, list.Env = dir, env
	out, err := list.Output()
	if err != nil {
		return a, fmt.Errorf("list the packages of %s: %w", dir, err)
	}
	exports := map[string]string{}
	var ours []listed
	for in := json.NewDecoder(bytes.NewReader(out)); ; {
		var p listed
		if err := in.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return a, err
		}
		exports[p.ImportPath] = p.Export
		if p.Module != nil && p.Module.Main && (p.Dir == dir || strings.HasPrefix(p.Dir, dir+string(filepath.Separator))) {
			ours = append(ours, p)
		}
	}
	files := token.NewFileSet()
	compiled := importer.ForCompiler(files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	var found []Suspect
	for _, p := range ours {
		s := &scan{dir: dir, files: files, info: &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Uses: map[*ast.Ident]types.Object{}, Defs: map[*ast.Ident]types.Object{}}}
		if err := s.read(p, compiled); err != nil {
			return a, err
		}
		found, a.commands = append(found, s.found...), append(a.commands, s.commandNames()...)
	}
	slices.SortFunc(found, func(a, b Suspect) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), cmp.Compare(a.What, b.What))
	})
	a.suspects = slices.Compact(found)
	return a, nil
}

// A scan analyses one package.
type scan struct {
	dir   string
	files *token.FileSet
	info  *types.Info
	pkg   *types.Package
	// harmless contains expressions that are safe because of how they are used.
	harmless map[ast.Node]bool
	found    []Suspect
}

func (s *scan) read(p listed, imports types.Importer) error {
	var parsed []*ast.File
	for _, name := range p.GoFiles {
		f, err := parser.ParseFile(s.files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		parsed = append(parsed, f)
	}
	mapped := importerFunc(func(path string) (*types.Package, error) { return imports.Import(cmp.Or(p.ImportMap[path], path)) })
	conf := types.Config{Importer: mapped, Error: func(error) {}} // the program compiles, so errors only come from cgo
	s.pkg, _ = conf.Check(p.ImportPath, s.files, parsed, s.info)
	s.harmless = map[ast.Node]bool{}
	s.fields(parsed)
	for _, f := range parsed {
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && (fn.Recv != nil || fn.Name.Name != "main" && fn.Name.Name != "init") {
				ast.Inspect(fn, s.visit)
			}
		}
	}
	return nil
}

type importerFunc func(path string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

func (s *scan) add(at ast.Node, c cause, variable, format string, args ...any) {
	place := s.files.Position(at.Pos())
	name, err := filepath.Rel(s.dir, place.Filename)
	if err != nil {
		name = place.Filename
	}
	s.found = append(s.found, Suspect{Cause: string(c), File: name, Line: place.Line, What: fmt.Sprintf(format, args...), variable: variable})
}

// visit analyses a node before the nodes in it.
func (s *scan) visit(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.CallExpr:
		s.call(n)
	case *ast.SelectorExpr:
		// time.Unix(…).UTC() and comparisons do not depend on the time zone.
		if slices.Contains([]string{"UTC", "In", "Sub", "Before", "After", "Equal", "Compare", "Unix", "UnixNano", "UnixMilli"}, n.Sel.Name) {
			s.harmless[ast.Unparen(n.X)] = true
		}
		if v, ok := s.info.Uses[n.Sel].(*types.Var); ok && v.Pkg() != nil && v.Pkg().Path() == "time" && v.Name() == "Local" {
			s.add(n, timeZone, "", "uses time.Local")
		}
	case *ast.RangeStmt:
		if s.is(n.X, func(t types.Type) bool { _, ok := t.(*types.Map); return ok }) && n.Key != nil {
			s.add(n, chance, "", "ranges over a map")
		}
	case *ast.GoStmt:
		s.add(n, chance, "", "starts a goroutine")
		s.add(n, processors, "", "starts a goroutine")
	case *ast.SelectStmt:
		if len(n.Body.List) > 1 {
			s.add(n, chance, "", "selects among channels")
		}
	case *ast.AssignStmt:
		s.assign(n)
	case *ast.IncDecStmt:
		s.outside(n.X)
	case *ast.BinaryExpr:
		if n.Op == token.ADD || n.Op == token.SUB {
			s.fused(n.X, n.Y)
		}
	}
	return true
}

// The method "is" reports whether the type of an expression fulfils a condition.
func (s *scan) is(x ast.Expr, what func(types.Type) bool) bool {
	t := s.info.TypeOf(x)
	return t != nil && what(t.Underlying())
}

func (s *scan) assign(n *ast.AssignStmt) {
	for _, x := range n.Lhs {
		if n.Tok != token.DEFINE {
			s.outside(x)
		}
	}
	if n.Tok == token.ADD_ASSIGN || n.Tok == token.SUB_ASSIGN {
		s.fused(n.Rhs[0])
	}
}

// outside finds assignments to package variables.
func (s *scan) outside(x ast.Expr) {
	for {
		switch y := ast.Unparen(x).(type) {
		case *ast.IndexExpr:
			x = y.X
			continue
		case *ast.SelectorExpr:
			x = y.X
			continue
		case *ast.StarExpr:
			x = y.X
			continue
		case *ast.Ident:
			if v, ok := s.info.Uses[y].(*types.Var); ok && s.pkg != nil && v.Parent() == s.pkg.Scope() {
				s.add(y, unsaved, "", "changes %s, which is not part of the machine", y.Name)
			}
		}
		return
	}
}

// fused finds a product that is added to something. Some processors do both in one
// operation and round only once, which gives another result.
func (s *scan) fused(terms ...ast.Expr) {
	for _, x := range terms {
		b, ok := ast.Unparen(x).(*ast.BinaryExpr)
		if ok && b.Op == token.MUL && s.info.Types[b].Value == nil && s.is(b, func(t types.Type) bool {
			basic, ok := t.(*types.Basic)
			return ok && basic.Info()&(types.IsFloat|types.IsComplex) != 0
		}) {
			s.add(b, floats, "", "adds a product, which is rounded differently on some processors")
		}
	}
}
