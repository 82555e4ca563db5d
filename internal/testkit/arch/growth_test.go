package arch

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"strings"
	"testing"
)

const (
	methodsMax = 60
	filesMax   = 40
)

// The map "larger" has the types with more than methodsMax methods and the packages with more than filesMax source
// files, with their present size. They may shrink but not grow, and no new ones may be added.
var larger = map[string]int{
	"clustersim/internal/operator.Operator": 170,
	"framework.Node":                        121,
	"internal/node/catalogue.State":         102,
	"framework/internal/datadir.Dir":        68,
	"internal/node/replica.Group":           137,
	"internal/node/replica.applier":         131,
	"internal/node/replica.shared":          65,
	"raftengine.replica":                    83,
	"server.Server":                         149,
	"server.rpc":                            73,
	"storage/journal.Journal":               89,
	"vsrengine.replica":                     121,
	"vsrengine/vsr.Replica":                 275,
	"internal/lab/vsrsim.world":             136,

	"client":                       44,
	"clustersim/internal/operator": 48,
	"cmd/cli":                      105,
	"compare":                      52,
	"framework/enginetest":         41,
	"internal/node/health":         42,
	"internal/node/replica":        108,
	"raftengine":                   45,
	"server":                       74,
}

// Short files do not keep a type or a package from taking on more and more jobs.
func TestLargeTypesAndPackagesDoNotGrow(t *testing.T) {
	all, _ := tree(t)
	found := map[string]int{}
	for dir, p := range all {
		files := maps.Clone(p.files)
		maps.DeleteFunc(files, func(name string, _ *ast.File) bool { return generated(name) })
		if len(files) > filesMax {
			found[dir] = len(files)
		}
		for name, n := range countMethods(files, !strings.Contains("/"+dir+"/", "/internal/")) {
			if n > methodsMax {
				found[dir+"."+name] = n
			}
		}
	}
	for what, n := range found {
		if n > larger[what] {
			t.Errorf("%s has grown to %d (methods: %d, files: %d): give the new job a type or a package of its own", what, n, methodsMax, filesMax)
		}
	}
	for what, n := range larger {
		if found[what] < n {
			t.Errorf("%s has shrunk to %d: update or remove its entry in the list", what, found[what])
		}
	}
}

// countMethods counts by type. A public type must be able to offer a new feature, so its exported methods
// do not count if they only delegate.
func countMethods(files map[string]*ast.File, isPublic bool) map[string]int {
	counts := map[string]int{}
	for _, f := range files {
		for _, d := range f.Decls {
			fn, ok := d.(*ast.FuncDecl)
			if !ok || fn.Recv == nil {
				continue
			}
			name, _, _ := strings.Cut(strings.TrimPrefix(types.ExprString(fn.Recv.List[0].Type), "*"), "[")
			if !isPublic || !token.IsExported(name) || !fn.Name.IsExported() || !delegates(fn) {
				counts[name]++
			}
		}
	}
	return counts
}

// delegates reports whether a function's body is one call or one return statement.
func delegates(fn *ast.FuncDecl) bool {
	if fn.Body == nil || len(fn.Body.List) != 1 {
		return false
	}
	switch fn.Body.List[0].(type) {
	case *ast.ReturnStmt, *ast.ExprStmt:
		return true
	}
	return false
}

func TestMethodsAreCounted(t *testing.T) {
	f, err := parser.ParseFile(token.NewFileSet(), "", `package p
		func (n *Node) Delegates() error { return n.part.Do() }
		func (n *Node) Works() { for {} }
		func (n Node) private() { n.part.Do() }
		func (b batch[Q]) Exported() { b.do() }`, 0)
	if err != nil {
		t.Fatal(err)
	}
	for isPublic, want := range map[bool]map[string]int{true: {"Node": 2, "batch": 1}, false: {"Node": 3, "batch": 1}} {
		if got := countMethods(map[string]*ast.File{"": f}, isPublic); !maps.Equal(got, want) {
			t.Errorf("public %t: got %v, want %v", isPublic, got, want)
		}
	}
}
