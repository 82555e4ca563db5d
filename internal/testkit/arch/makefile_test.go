package arch

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

func makefile(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../../Makefile")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// 'make help' shows only the targets that have a description.
func TestEveryTargetIsDescribed(t *testing.T) {
	for _, m := range regexp.MustCompile(`(?m)^([a-z-]+):.*`).FindAllStringSubmatch(makefile(t), -1) {
		if !strings.Contains(m[0], " ## ") {
			t.Errorf("the Makefile's target %s needs a description after ##", m[1])
		}
	}
}

// A test with a misspelt mark may skip itself in 'make test', and no other target would run it.
func TestEveryMarkHasATarget(t *testing.T) {
	targets, root := makefile(t), os.DirFS("../../..")
	marked := regexp.MustCompile(`(?m)^func Test[A-Za-z0-9]*_(\w+)\(`)
	err := fs.WalkDir(root, ".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && (d.Name() == "testdata" || program.Foreign(d)) {
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := fs.ReadFile(root, path)
		for _, m := range marked.FindAllStringSubmatch(string(text), -1) {
			for mark := range strings.SplitSeq(m[1], "_") {
				if !regexp.MustCompile(`\$\(call marked,` + mark + `[,)]`).MatchString(targets) {
					t.Errorf("%s: no target runs tests that are marked _%s; CONTRIBUTING.md lists the marks", path, mark)
				}
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
