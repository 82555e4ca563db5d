package arch

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

// Without package onethread, bubbles crash the race detector now and then.
func TestPackagesWithBubblesImportOnethread(t *testing.T) {
	const protection = module + "/internal/testkit/onethread"
	all, _ := tree(t)
	root := os.DirFS("../../..")
	bubbles, protected := map[string]bool{}, map[string]bool{}
	err := fs.WalkDir(root, ".", func(file string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && (d.Name() == "testdata" || program.Foreign(d)) {
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(file, ".go") {
			return err
		}
		f, err := parser.ParseFile(token.NewFileSet(), "../../../"+file, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		for _, i := range f.Imports {
			name := strings.Trim(i.Path.Value, `"`)
			if name == "testing/synctest" {
				bubbles[path.Dir(file)] = true
			}
			if dir, ours := own(name); ours && (name == protection || reach(all, dir)[protection] != nil) {
				protected[path.Dir(file)] = true
			}
		}
		return nil
	})
	if err != nil || len(bubbles) == 0 {
		t.Fatalf("%d packages with bubbles: %v", len(bubbles), err)
	}
	delete(bubbles, "clustersim/internal/hunt") // its bubbles never run under the race detector
	for dir := range bubbles {
		if !protected[dir] {
			t.Errorf("%s has synctest bubbles: add the import _ %q to one of its files", dir, protection)
		}
	}
}
