package arch

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The page names each test as `PACKAGE NAME`, without the marks at the end of its name.
func TestEveryGuaranteeNamesExistingTests(t *testing.T) {
	named := regexp.MustCompile("`([\\w/]+) (Test\\w+)`")
	sections := strings.Split(pages(t)[filepath.FromSlash("../../../docs/concepts/guarantees.md")], "\n## ")[1:]
	if len(sections) == 0 {
		t.Fatal("no guarantees were found")
	}
	for _, section := range sections {
		title, _, _ := strings.Cut(section, "\n")
		tests := named.FindAllStringSubmatch(section, -1)
		if len(tests) == 0 {
			t.Errorf("the guarantee %q names no test", title)
		}
		for _, m := range tests {
			if !hasTest(t, m[1], m[2]) {
				t.Errorf("docs/concepts/guarantees.md, %q: package %s has no %s", title, m[1], m[2])
			}
		}
	}
}

func hasTest(t *testing.T, dir, name string) bool {
	t.Helper()
	files, err := filepath.Glob(filepath.Join("../../..", dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	declared := regexp.MustCompile(`\nfunc ` + name + `[_(]`)
	return slices.ContainsFunc(files, func(path string) bool {
		source, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return declared.Match(source)
	})
}
