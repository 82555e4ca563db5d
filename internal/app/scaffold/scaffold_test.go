package scaffold

//test:norace it only writes the files of a project

import (
	"archive/zip"
	"bytes"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	diarchysource "github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

// TestNewProject_extended compiles a new project and its tests without a network. It does not run
// these tests. The template's own tests run in the directory "project", and a test of
// cmd/cli runs the tests of a new project.
func TestNewProject_extended(t *testing.T) {
	runGo(t, newProject(t), "list", "-export", "-test", "./...")
}

// With an empty cache, vet first analyses every package that the project imports.
func TestNewProjectPassesVet_long(t *testing.T) { runGo(t, newProject(t), "vet", "./...") }

func newProject(t *testing.T) string {
	dir, err := New(Options{Name: "my-orders", Dir: filepath.Join(t.TempDir(), "a 'b' (c)"), Source: "../../.."})
	if err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob(filepath.Join(dir, "*.*"))
	below, _ := filepath.Glob(filepath.Join(dir, "machine", "*"))
	if files = append(below, append(files, filepath.Join(dir, "Makefile"))...); err != nil || len(files) < 8 {
		t.Errorf("%d files, %v", len(files), err)
	}
	for _, f := range files {
		if b, err := os.ReadFile(f); err != nil || strings.Contains(strings.ToLower(string(b)), placeholder) {
			t.Errorf("%s still contains %s (%v)", f, placeholder, err)
		}
	}
	return dir
}

// runGo runs the go command without a network.
func runGo(t *testing.T, dir string, args ...string) string {
	t.Helper()
	if err := program.NoteSources(); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("go", args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GOPROXY=off", "GOFLAGS=-trimpath", "GOWORK=")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("go %v: %v\n%s", args, err, out)
	}
	return string(out)
}

// A project with its own copy of Diarchy must contain every package that the project
// and its tests import.
func TestProjectWithACopyOfDiarchy_extended(t *testing.T) {
	t.Run("memory", func(t *testing.T) { checkCopyOfDiarchy(t, false) })
	t.Run("sql", func(t *testing.T) { checkCopyOfDiarchy(t, true) })
}

// This compiles the whole copy, since the build cache has not seen its directory.
func TestCopyOfDiarchyRunsTheTestCluster_long(t *testing.T) {
	runGo(t, projectWithCopy(t, false), "test", "-vet=off", "./machine")
}

func projectWithCopy(t *testing.T, sql bool) string {
	dir, err := New(Options{Name: "orders", SQL: sql, Dir: filepath.Join(t.TempDir(), "orders"), Module: diarchysource.Source})
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func checkCopyOfDiarchy(t *testing.T, sql bool) {
	dir := projectWithCopy(t, sql)
	if sql { // as in a clone
		if err := os.RemoveAll(filepath.Join(dir, ".diarchy")); err != nil {
			t.Fatal(err)
		}
		if out, err := exec.Command("make", "-C", dir, "sdk").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	runGo(t, dir, "list", "-deps", diarchy+"/raftengine/raftfsm", diarchy+"/client/clientotel") // the template does not import these
	// All packages must be found, and Diarchy's packages must come from the copy.
	packages := runGo(t, dir, "list", "-deps", "-test", "-f", "{{with .Module}}{{.Path}} {{.Dir}}{{end}}", "./...")
	service := runGo(t, dir, "list", "-deps", diarchy+"/client", "./machine")
	for _, heavy := range []string{diarchy + "/framework", diarchy + "/plugins", "hashicorp"} {
		if strings.Contains(service, heavy) {
			t.Errorf("a service that imports the state machine links %s", heavy)
		}
	}
	if !strings.Contains(packages, diarchy+" "+filepath.Join(dir, ".diarchy")) {
		t.Errorf("Diarchy does not come from the project:\n%s", packages)
	}
	if strings.Contains(packages, "go-sqlite3") != sql {
		t.Errorf("its packages come from:\n%s", packages)
	}
}

// If the project uses a published version of Diarchy, its go.mod requires that version and
// has no replace directive.
func TestProjectWithAPublishedVersion(t *testing.T) {
	const version = "v0.1.0"
	proxy := filepath.Join(t.TempDir(), "proxy")
	at := filepath.Join(proxy, filepath.FromSlash(diarchy), "@v", version)
	mod, err := diarchysource.Source.ReadFile("go.mod")
	if err != nil {
		t.Fatal(err)
	}
	var archive bytes.Buffer
	z := zip.NewWriter(&archive)
	for _, name := range []string{"go.mod", "go.sum"} {
		w, err := z.Create(diarchy + "@" + version + "/" + name)
		if err != nil {
			t.Fatal(err)
		}
		b, _ := diarchysource.Source.ReadFile(name)
		if _, err := w.Write(b); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(z.Close(), os.MkdirAll(filepath.Dir(at), 0o755), os.WriteFile(at+".mod", mod, 0o600),
		os.WriteFile(at+".zip", archive.Bytes(), 0o600), os.WriteFile(at+".info", []byte(`{"Version":"`+version+`"}`), 0o600)); err != nil {
		t.Fatal(err)
	}
	t.Setenv("GOPROXY", "file://"+filepath.ToSlash(proxy))
	t.Setenv("GONOSUMDB", "*")
	t.Setenv("GOMODCACHE", t.TempDir())
	t.Setenv("GOFLAGS", "-modcacherw") // so that the test can remove the module cache
	from, err := published(version)
	if err != nil {
		t.Fatal(err)
	}
	files, err := render(Options{Name: "orders"}, from)
	if err != nil {
		t.Fatal(err)
	}
	text := string(files["go.mod"])
	if !strings.Contains(text, "require "+diarchy+" "+version+"\n") || strings.Contains(text, "replace") || strings.Contains(string(files["README.md"]), "go.mod") {
		t.Errorf("%s\n%s", text, files["README.md"])
	}
	if sum := string(files["go.sum"]); !strings.Contains(sum, diarchy+" "+version+" h1:") || !strings.Contains(sum, diarchy+" "+version+"/go.mod h1:") {
		t.Error("go.sum does not have that version")
	}
	if _, err := published("v0.2.0"); err == nil {
		t.Error("a version that does not exist was found")
	}
}

func TestErrorsLeaveNothingBehind(t *testing.T) {
	dir := t.TempDir()
	full, file := filepath.Join(dir, "full"), filepath.Join(dir, "file")
	if err := errors.Join(os.Mkdir(full, 0o755), os.WriteFile(full+"/x", nil, 0o600), os.WriteFile(file, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	fresh := filepath.Join(dir, "fresh")
	for _, c := range []struct {
		o    Options
		want string
	}{
		{Options{Name: "", Dir: fresh}, "expected up to 40"},
		{Options{Name: "../orders", Dir: fresh}, "expected up to 40"},
		{Options{Name: "Orders", Dir: fresh}, "expected up to 40"},
		{Options{Name: "con", Dir: fresh}, "expected up to 40"},
		{Options{Name: "orders", Dir: full}, "is not empty"},
		{Options{Name: "orders", Dir: file}, "not a directory"},
		{Options{Name: "orders", Dir: fresh, Source: full}, "not a checkout of Diarchy"},
	} {
		c.o.Module = diarchysource.Source
		if _, err := New(c.o); err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%+v: %v, expected %q", c.o, err, c.want)
		}
		if _, err := os.Lstat(fresh); !errors.Is(err, fs.ErrNotExist) {
			t.Fatalf("%+v left something behind", c.o)
		}
	}
	t.Setenv("PATH", dir)
	if _, err := New(Options{Name: "orders", Dir: fresh, Module: diarchysource.Source}); err == nil || !strings.Contains(err.Error(), "no go command on the PATH") {
		t.Errorf("without Go: %v", err)
	}
}

// If one file cannot be written, the files written before it are removed.
func TestWriteIsAllOrNothing(t *testing.T) {
	files := map[string][]byte{"a": nil, "b": nil, "c/d": nil, "a/b": nil}
	for range 4 { // several times, because the order of a map varies
		dir := t.TempDir()
		if err := write(filepath.Join(dir, "new"), files); err == nil {
			t.Fatal("no error")
		}
		if err := write(dir, files); err == nil {
			t.Fatal("no error")
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("left behind: %v, %v", left, err)
		}
	}
}

// On Windows, Git converts line endings unless the project forbids it.
func TestCloneHasTheSameBytesAndNoBuilds(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip(err)
	}
	for language, source := range map[string]string{"go": "main.go", "python": "machine.py", "typescript": "machine.ts"} {
		o := Options{Name: "orders", Dir: t.TempDir(), Source: "../../.."}
		var err error
		if language == "go" {
			_, err = New(o)
		} else {
			_, err = NewInterpreted(o, language, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		script := exec.Command("sh", "-ec", `touch orders.build; git init -q; git add -A; git -c core.autocrlf=true checkout-index -a --prefix=clone/
			cmp $0 clone/$0; test ! -e clone/orders.build`, source)
		script.Dir = o.Dir
		if out, err := script.CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", language, err, out)
		}
	}
}

// Many repositories ignore archives. And a plugin's program, which Git ignores, may have the name of a directory.
func TestGitAddsAllThatACloneNeeds(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip(err)
	}
	repository := t.TempDir()
	if _, err := New(Options{Name: "machine", Dir: filepath.Join(repository, "project"), Module: diarchysource.Source}); err != nil {
		t.Fatal(err)
	}
	script := exec.Command("sh", "-ec", `echo '*.tar.gz' > .gitignore; git init -q; git add -A
		git ls-files --error-unmatch project/diarchy-sdk.tar.gz project/machine >/dev/null`)
	script.Dir = repository
	if out, err := script.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
