package arch

import (
	"go/ast"
	"go/token"
	"maps"
	"slices"
	"strings"
	"testing"
)

const (
	fileLinesMax = 500
	funcLinesMax = 70
)

// The map "longer" has the exceptions from fileLinesMax and funcLinesMax: the files and
// functions that exceed these limits, with their present length. They may become shorter but not
// longer, and no new ones may be added.
var longer = map[string]int{}

// doc returns the package's documentation.
func (p *pkg) doc() (text string) {
	for name, f := range p.files {
		if f.Doc != nil && !generated(name) {
			text += f.Doc.Text()
		}
	}
	return text
}

func TestEveryPackageIsDocumented(t *testing.T) {
	all, _ := tree(t)
	for _, dir := range slices.Sorted(maps.Keys(all)) {
		if len(strings.Fields(all[dir].doc())) < 5 {
			t.Errorf("%s has no package documentation", dir)
		}
	}
}

// A user needs few of the public packages, and must be able to tell which.
func TestEveryPublicPackageSaysWhomItIsFor(t *testing.T) {
	all, _ := tree(t)
	overview := all["."].doc()
	for dir, p := range all {
		doc := p.doc()
		example := strings.HasPrefix(dir, "examples/")
		public := !strings.Contains(dir, "internal") && !example && strings.Contains(doc, "Package ")
		if !public || dir == "." {
			continue
		}
		if !strings.Contains(overview, "["+module+"/"+dir+"]") && !strings.Contains(doc, "\nAudience: ") {
			t.Errorf("%s: move it under an internal, or give its doc a paragraph that begins with \"Audience:\"", dir)
		}
	}
}

func TestFilesAndFunctionsAreShort(t *testing.T) {
	all, set := tree(t)
	found := map[string]int{}
	for _, p := range all {
		for name, f := range p.files {
			if generated(name) {
				continue
			}
			if n := set.File(f.Pos()).LineCount(); n > fileLinesMax {
				found[name] = n
			}
			for _, d := range f.Decls {
				if fn, ok := d.(*ast.FuncDecl); ok {
					if n := lines(set, fn); n > funcLinesMax {
						found[name+" "+fn.Name.Name] = n
					}
				}
			}
		}
	}
	for what, n := range found {
		if allowed, ok := longer[what]; !ok || n > allowed {
			t.Errorf("%s has %d lines (files: %d, functions: %d)", what, n, fileLinesMax, funcLinesMax)
		}
	}
	for what, n := range longer {
		if found[what] < n {
			t.Errorf("%s has shrunk to %d: update or remove its entry in the list", what, found[what])
		}
	}
}

func lines(set *token.FileSet, n ast.Node) int {
	return set.Position(n.End()).Line - set.Position(n.Pos()).Line + 1
}
