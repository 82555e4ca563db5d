//go:build unix

package pluginsuite

//test:norace its tests start processes, which the race detector does not watch

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/internal/app/scaffold"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/testkit/program"
	"github.com/diarchy/diarchy/sdks/python"
	"github.com/diarchy/diarchy/sdks/typescript"
)

type language struct {
	name, source  string
	queue, ledger string
	// pack returns the program of one of the repository's machines.
	pack func(t testing.TB, dir string) ([]byte, error)
	// test runs the tests of a new project, and returns what they print.
	test func(t testing.TB, project string) string
	// client runs a program in a project, and returns what it prints.
	client func(t testing.TB, project, code string) string
}

var inPython = language{
	name: "python", source: "machine.py",
	queue: "../../examples/python-queue", ledger: "../python/tests/ledger",
	pack:   func(t testing.TB, dir string) ([]byte, error) { return python.Pack(dir, findPython(t)) },
	test:   func(t testing.TB, project string) string { return run(t, project, findPython(t), "-m", "unittest") },
	client: func(t testing.TB, project, code string) string { return run(t, project, findPython(t), "-c", code) },
}

var inTypeScript = language{
	name: "typescript", source: "machine.ts",
	queue: "../../examples/typescript-queue", ledger: "../typescript/test/ledger",
	pack: func(t testing.TB, dir string) ([]byte, error) {
		return typescript.Pack(t.Context(), typeScriptProject(t, dir), findNode(t))
	},
	test: func(t testing.TB, project string) string {
		install(t, project)
		return run(t, project, "npm", "test")
	},
	client: func(t testing.TB, project, code string) string {
		check(t, os.WriteFile(filepath.Join(project, "client.ts"), []byte(code), 0o600))
		run(t, project, "../node_modules/.bin/tsc")
		return run(t, project, "../node_modules/.bin/tsx", "client.ts")
	},
}

func findPython(t testing.TB) string {
	check(t, program.NoteSources())
	path, err := python.Interpreter(t.Context())
	if err != nil && os.Getenv("DIARCHY_PYTHON") == "" {
		t.Skip(err)
	}
	check(t, err)
	return path
}

const nodeModules = "../typescript/node_modules"

func findNode(t testing.TB) string {
	check(t, program.NoteSources())
	if _, err := os.Stat(nodeModules); err != nil {
		t.Skipf("needs 'npm ci' in sdks/typescript: %v", err)
	}
	path, err := typescript.Interpreter(t.Context())
	check(t, err)
	return path
}

func findNodeForSQL(t testing.TB) {
	findNode(t)
	if err := typescript.CheckSQL(t.Context()); err != nil {
		t.Skip(err)
	}
}

// typeScriptProject returns a new project with the sources of a directory.
func typeScriptProject(t testing.TB, dir string) string {
	project, err := scaffold.NewInterpreted(scaffold.Options{Name: "m", Dir: filepath.Join(t.TempDir(), "m")}, "typescript", typescript.Package())
	check(t, err)
	install(t, project)
	sources, _ := filepath.Glob(filepath.Join(dir, "*.ts"))
	run(t, ".", append(append([]string{"cp"}, sources...), project)...)
	return project
}

// install stands for 'npm install', without a registry. The project finds the repository's packages in the directory above it.
func install(t testing.TB, project string) {
	findNode(t)
	shared, err := filepath.Abs(nodeModules)
	check(t, err)
	check(t, os.Symlink(shared, filepath.Join(project, "../node_modules")))
	check(t, os.Mkdir(filepath.Join(project, "node_modules"), 0o700))
	check(t, os.Symlink("../diarchy", filepath.Join(project, "node_modules/diarchy")))
}

// shortDir has room for the paths of sockets.
func shortDir(t testing.TB) string {
	dir, err := shorttemp.Mkdir("ps")
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func run(t testing.TB, dir string, words ...string) string {
	t.Helper()
	cmd := exec.Command("env", append([]string{"PYTHONDONTWRITEBYTECODE=1"}, words...)...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", words, err, out)
	}
	return string(out)
}
