package arch

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

const module = "github.com/diarchy/diarchy"

// pkg is one package of the tree, without its tests.
type pkg struct {
	dir     string // path from the module's root, with slashes; "." is the root
	files   map[string]*ast.File
	imports map[string]bool
}

// tree returns every package of the module, and the FileSet that has the positions of their code.
func tree(t *testing.T) (map[string]*pkg, *token.FileSet) {
	t.Helper()
	all, err := parsed()
	if err != nil {
		t.Fatal(err)
	}
	if len(all) < 10 {
		t.Fatalf("only %d packages found", len(all))
	}
	return all, set
}

var set = token.NewFileSet()

// parsed parses the packages once for all tests.
var parsed = sync.OnceValues(func() (map[string]*pkg, error) {
	root, err := filepath.Abs("../../..")
	if err != nil {
		return nil, err
	}
	out := map[string]*pkg{}
	err = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, _ := filepath.Rel(root, path)
		if d.IsDir() {
			if rel == "tools" || d.Name() == "testdata" || path != root && program.Foreign(d) {
				return filepath.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		f, err := parser.ParseFile(set, path, nil, parser.ParseComments)
		if err != nil {
			return err
		}
		dir := filepath.ToSlash(filepath.Dir(rel))
		p := out[dir]
		if p == nil {
			p = &pkg{dir: dir, files: map[string]*ast.File{}, imports: map[string]bool{}}
			out[dir] = p
		}
		p.files[filepath.ToSlash(rel)] = f
		for _, i := range f.Imports {
			name, _ := strconv.Unquote(i.Path.Value)
			p.imports[name] = true
		}
		return nil
	})
	return out, err
})

// The function "own" returns the directory of an import path. It returns false for paths
// outside of this module.
func own(path string) (string, bool) {
	if path == module {
		return ".", true
	}
	return strings.CutPrefix(path, module+"/")
}

func generated(name string) bool {
	return strings.HasSuffix(name, ".pb.go") || strings.HasSuffix(name, ".connect.go")
}
