package main

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
)

// mutant is one mistake. Its name has no line number, so that it outlasts changes elsewhere.
type mutant struct {
	number int // from 1
	name   string
	line   int
}

// mutatedPackage is a package whose code contains all mutants. An environment variable enables one of them.
type mutatedPackage struct {
	dir     string
	mutants []mutant
	sources map[string]string // by file name
}

const (
	variable       = "DIARCHY_MUTANT"
	surveyVariable = "DIARCHY_MUTANT_SURVEY" // names the file to which a survey's findings are appended
	switchFile     = "mutant_switch.go"
	switchCode     = `package %s

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
)

var (
	enabledMutant, _ = strconv.Atoi(os.Getenv(%q))
	mutantSurvey     = os.Getenv(%q)
	notedMutants     [%d + 1][2]atomic.Bool
)

func noteMutant(number, effect int) {
	if mutantSurvey == "" || notedMutants[number][effect].Swap(true) {
		return
	}
	f, err := os.OpenFile(mutantSurvey, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		panic(err)
	}
	fmt.Fprintln(f, number, effect)
	f.Close()
}

func surveyCondition(number int, value, forced, hasCall bool) bool {
	if value != forced {
		noteMutant(number, %d)
	} else if hasCall {
		noteMutant(number, %d)
	}
	return value
}

func surveyComparison[T cmp.Ordered](number int, x, y T) int {
	if x == y {
		noteMutant(number, %[5]d)
	}
	return cmp.Compare(x, y)
}
`
)

func mutatePackage(dir string) (*mutatedPackage, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	found, err := build.ImportDir(dir, 0)
	if err != nil {
		return nil, err
	}
	p := &mutatedPackage{dir: dir, sources: map[string]string{}}
	for _, name := range found.GoFiles {
		source, err := os.ReadFile(filepath.Join(dir, name))
		if err == nil {
			err = p.mutateFile(name, string(source))
		}
		if err != nil {
			return nil, err
		}
	}
	p.sources[switchFile] = fmt.Sprintf(switchCode, found.Name, variable, surveyVariable, len(p.mutants), changesValue, skipsCall)
	return p, nil
}

// faultFiles serve only planted defects and assertions. A mutant there changes no correct run.
var faultFiles = map[string]bool{"defect.go": true, "check.go": true}

func (p *mutatedPackage) mutateFile(name, source string) error {
	set := token.NewFileSet()
	tree, err := parser.ParseFile(set, name, source, 0)
	if err != nil || faultFiles[name] {
		return err
	}
	m := mutator{pkg: p, file: set.File(tree.Pos()), source: source, names: map[string]int{}}
	p.sources[name] = source[:m.file.Offset(tree.Pos())] + m.rewrite(tree) + source[m.file.Offset(tree.End()):]
	return nil
}

// mutator rewrites one file.
type mutator struct {
	pkg      *mutatedPackage
	file     *token.File
	source   string
	function string
	names    map[string]int // how often each name was given
}

// rewrite returns a node's text with all mutants in it.
func (m *mutator) rewrite(n ast.Node) string {
	switch n := n.(type) {
	case *ast.FuncDecl:
		m.function = n.Name.Name
	case *ast.GenDecl:
		if n.Tok == token.CONST {
			return m.text(n)
		}
	case *ast.CallExpr:
		if strings.HasSuffix(m.text(n.Fun), ".assert") {
			return m.text(n)
		}
	case *ast.IfStmt:
		if m.needsDefect(n.Cond) && n.Else == nil {
			return m.text(n)
		}
	case *ast.BinaryExpr:
		return m.rewriteBinary(n)
	}
	var out strings.Builder
	at := m.file.Offset(n.Pos())
	for _, child := range children(n) {
		out.WriteString(m.source[at:m.file.Offset(child.Pos())])
		out.WriteString(m.rewriteChild(n, child))
		at = m.file.Offset(child.End())
	}
	return out.String() + m.source[at:m.file.Offset(n.End())]
}

func (m *mutator) rewriteChild(parent, child ast.Node) string {
	if guard, ok := parent.(*ast.IfStmt); ok && child == guard.Cond && guard.Else == nil && leaves(guard.Body) {
		return m.forced(child, false, "delete guard "+m.text(child))
	}
	return m.rewrite(child)
}

// children returns the direct children of a node that may contain conditions, in the order of the source.
func children(n ast.Node) (out []ast.Node) {
	ast.Inspect(n, func(child ast.Node) bool {
		if _, signature := child.(*ast.FuncType); child != n && child != nil && !signature { // a signature overlaps its function's name
			out = append(out, child)
		}
		return child == n
	})
	return out
}

var movedByOne = map[token.Token]token.Token{token.LSS: token.LEQ, token.LEQ: token.LSS, token.GTR: token.GEQ, token.GEQ: token.GTR}

func (m *mutator) rewriteBinary(n *ast.BinaryExpr) string {
	if m.needsDefect(n) {
		return m.text(n)
	}
	if moved, ok := movedByOne[n.Op]; ok {
		number := m.add(n, fmt.Sprintf("use %s in %s", moved, m.text(n)))
		x, y := m.rewrite(n.X), m.rewrite(n.Y)
		return fmt.Sprintf("(enabledMutant == %d && %s %s %s || enabledMutant != %[1]d && surveyComparison(%[1]d, %[2]s, %[4]s) %[5]s 0)", number, x, moved, y, n.Op)
	}
	operand := func(x ast.Expr) string {
		chain, ok := x.(*ast.BinaryExpr)
		if n.Op != token.LAND && n.Op != token.LOR || ok && chain.Op == n.Op || strings.Contains(m.text(x), "Defect") {
			return m.rewrite(x)
		}
		return m.forced(x, n.Op == token.LAND, fmt.Sprintf("drop %s from %s", m.text(x), n.Op))
	}
	return operand(n.X) + " " + n.Op.String() + " " + operand(n.Y)
}

// forced adds a mutant in which a condition always has the given value.
func (m *mutator) forced(condition ast.Node, value bool, change string) string {
	number := m.add(condition, change)
	original := fmt.Sprintf("surveyCondition(%d, %s, %t, %t)", number, m.rewrite(condition), value, hasCall(condition))
	if value {
		return fmt.Sprintf("(enabledMutant == %d || %s)", number, original)
	}
	return fmt.Sprintf("(enabledMutant != %d && %s)", number, original)
}

// hasCall reports whether evaluating an expression may have a side effect.
func hasCall(x ast.Node) bool {
	for n := range ast.Preorder(x) {
		switch n := n.(type) {
		case *ast.CallExpr:
			if name, ok := n.Fun.(*ast.Ident); !ok || name.Name != "len" {
				return true
			}
		case *ast.UnaryExpr:
			if n.Op == token.ARROW {
				return true
			}
		}
	}
	return false
}

// add names a mutant, and returns its number.
func (m *mutator) add(n ast.Node, change string) int {
	name := fmt.Sprintf("%s %s: %s", m.file.Name(), m.function, strings.Join(strings.Fields(change), " "))
	m.names[name]++
	if nth := m.names[name]; nth > 1 {
		name += fmt.Sprintf(" #%d", nth)
	}
	number := len(m.pkg.mutants) + 1
	m.pkg.mutants = append(m.pkg.mutants, mutant{number, name, m.file.Line(n.Pos())})
	return number
}

func (m *mutator) text(n ast.Node) string {
	return m.source[m.file.Offset(n.Pos()):m.file.Offset(n.End())]
}

// needsDefect reports whether a condition is false unless a test has planted a defect.
func (m *mutator) needsDefect(x ast.Expr) bool {
	b, ok := ast.Unparen(x).(*ast.BinaryExpr)
	if ok && b.Op == token.LAND {
		return m.needsDefect(b.X) || m.needsDefect(b.Y)
	}
	return ok && b.Op == token.EQL && strings.HasPrefix(m.text(b.Y), "Defect")
}

// leaves reports whether a block ends with return, continue or break.
func leaves(b *ast.BlockStmt) bool {
	if len(b.List) == 0 {
		return false
	}
	switch b.List[len(b.List)-1].(type) {
	case *ast.ReturnStmt, *ast.BranchStmt:
		return true
	}
	return false
}
