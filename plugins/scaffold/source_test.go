package scaffold

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	diarchysource "github.com/diarchy/diarchy"
)

// The patterns in source.go must leave out most tests, and no other file of an embedded package.
func TestSourceIsComplete(t *testing.T) {
	const testBytesMax = 600_000
	packages, testBytes := map[string]bool{}, 0
	err := fs.WalkDir(diarchysource.Source, ".", func(name string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(name, ".go") {
			packages[path.Dir(name)] = true
		}
		if strings.HasSuffix(name, "_test.go") {
			b, _ := diarchysource.Source.ReadFile(name)
			testBytes += len(b)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if testBytes > testBytesMax {
		t.Errorf("the program embeds %d bytes of tests: give the largest directory in source.go patterns that leave them out", testBytes)
	}
	for dir := range packages {
		files, err := fs.Glob(os.DirFS(filepath.Join("..", "..")), dir+"/*.go")
		if err != nil || len(files) == 0 {
			t.Fatalf("%s has %d files: %v", dir, len(files), err)
		}
		for _, name := range files {
			if _, err := fs.Stat(diarchysource.Source, name); err != nil && !strings.HasSuffix(name, "_test.go") {
				t.Errorf("%s is not embedded: add the pattern %s/%s to source.go", name, dir, patternOf(name))
			}
		}
	}
}

// patternOf returns the widest pattern that matches a file and no test.
func patternOf(name string) string {
	const suffix = "_test.go"
	at := len(suffix) - len(".go")
	for strings.HasSuffix(name, suffix[at-1:]) {
		at--
	}
	return "*[^" + suffix[at-1:at] + "]" + suffix[at:]
}
