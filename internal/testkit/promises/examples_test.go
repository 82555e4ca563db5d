package promises

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// ownModule is the example that is a module of its own.
const ownModule = "examples/engine-etcdraft"

// TestReleasedProgramsCompile_long compiles the previous release's examples and generated projects against today's packages.
func TestReleasedProgramsCompile_long(t *testing.T) {
	t.Parallel()
	old, root := filepath.Join(t.TempDir(), "source"), Root(t)
	checkOutPrevious(t, old)
	programs := programsIn(t, os.DirFS(old))
	replace := map[string]string{}
	args := []string{"list", "-export", "-test"} // this compiles the packages without linking them
	var dirs []string
	for dir, files := range programs {
		today, _ := filepath.Glob(filepath.Join(root, dir, "*.go"))
		for _, file := range today {
			replace[file] = ""
		}
		for _, file := range files {
			replace[filepath.Join(root, file)] = filepath.Join(old, file)
		}
		if !strings.HasPrefix(dir, ownModule) {
			dirs = append(dirs, module+"/"+dir)
		}
	}
	if len(dirs) < 10 {
		t.Fatalf("only these programs were found: %q", dirs)
	}
	args = append(args, "-overlay", writeOverlay(t, replace))
	goTool(t, ".", slices.Concat(args, dirs)...)
	goTool(t, ownModule, append(args, "./...")...)
}

// programsIn returns the Go files of a release's examples and generated projects, by directory. It leaves out the tests of a
// directory if they import an internal package, because a user's copy cannot do that.
func programsIn(t *testing.T, release fs.FS) map[string][]string {
	t.Helper()
	programs, hasOurTests := map[string][]string{}, map[string]bool{}
	err := fs.WalkDir(release, ".", func(file string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(file) != ".go" || !isProgram(path.Dir(file)) {
			return err
		}
		dir := path.Dir(file)
		programs[dir] = append(programs[dir], file)
		text, err := fs.ReadFile(release, file)
		hasOurTests[dir] = hasOurTests[dir] || strings.Contains(string(text), `"`+module+"/internal/")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for dir, files := range programs {
		if hasOurTests[dir] {
			programs[dir] = slices.DeleteFunc(files, func(file string) bool { return strings.HasSuffix(file, "_test.go") })
		}
	}
	return programs
}
