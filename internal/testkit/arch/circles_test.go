package arch

import (
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

var (
	typeScriptImport = regexp.MustCompile(`(?:from |import[ (])"(\.[^"]*)\.js"`)
	pythonImport     = regexp.MustCompile(`(?m)^\s*from (\.+)([\w.]*) import (\([^)]*|.*)`)
	word             = regexp.MustCompile(`\w+`)
)

// importsOf returns the files of its own package that a file in TypeScript or Python imports.
// Imports of types count too.
func importsOf(files fs.FS, name, text string) (imported []string) {
	exists := func(name string) bool { _, err := fs.Stat(files, name); return err == nil }
	for _, m := range typeScriptImport.FindAllStringSubmatch(text, -1) {
		imported = append(imported, path.Join(path.Dir(name), m[1]+".ts"))
	}
	for _, m := range pythonImport.FindAllStringSubmatch(text, -1) {
		from := path.Join(name, strings.Repeat("../", len(m[1])), strings.ReplaceAll(m[2], ".", "/"))
		for _, what := range word.FindAllString(m[3], -1) {
			places := []string{path.Join(from, what+".py"), path.Join(from, what, "__init__.py"), from + ".py", path.Join(from, "__init__.py")}
			if i := slices.IndexFunc(places, exists); i >= 0 {
				imported = append(imported, places[i])
			}
		}
	}
	return imported
}

// circleIn returns files that import each other in a circle, or nil.
func circleIn(t *testing.T, files fs.FS) []string {
	t.Helper()
	imports := map[string][]string{}
	err := fs.WalkDir(files, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(name) != ".ts" && path.Ext(name) != ".py" {
			return err
		}
		text, err := fs.ReadFile(files, name)
		imports[name] = importsOf(files, name, string(text))
		return err
	})
	if err != nil || len(imports) == 0 {
		t.Fatalf("%d files: %v", len(imports), err)
	}
	var follow func(way []string, name string) []string
	follow = func(way []string, name string) []string {
		if i := slices.Index(way, name); i >= 0 {
			return append(way[i:], name)
		}
		for _, next := range imports[name] {
			if circle := follow(append(way, name), next); circle != nil {
				return circle
			}
		}
		delete(imports, name) // no circle can be reached from it
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(imports)) {
		if circle := follow(nil, name); circle != nil {
			return circle
		}
	}
	return nil
}

// Go refuses circles of imports itself. TypeScript and Python do not.
func TestPackagesOfOtherLanguagesHaveNoCircles(t *testing.T) {
	for _, dir := range []string{"sdks/typescript/src", "sdks/python/src"} {
		if circle := circleIn(t, os.DirFS(path.Join("../../..", dir))); circle != nil {
			t.Errorf("%s has a circle of imports: %s", dir, strings.Join(circle, " imports "))
		}
	}
}

func TestCirclesAreFound(t *testing.T) {
	for _, files := range []fstest.MapFS{
		{"a.ts": {Data: []byte(`import type { B } from "./sub/b.js";`)}, "sub/b.ts": {Data: []byte(`export { A } from "../a.js";`)}},
		{"a.py": {Data: []byte("from .sub import b")}, "sub/b.py": {Data: []byte("if TYPE_CHECKING:\n    from ..a import (\n A,\n)")}},
	} {
		if circle := circleIn(t, files); len(circle) != 3 {
			t.Errorf("found %q in %q", circle, slices.Sorted(maps.Keys(files)))
		}
	}
}
