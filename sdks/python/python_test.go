//go:build unix

package python_test

//test:norace its tests start processes, which the race detector does not watch

import (
	"archive/zip"
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
	"github.com/diarchy/diarchy/sdks/python"
)

const queue = "../../examples/python-queue"

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func interpreter(t testing.TB) string {
	check(t, program.NoteSources())
	path, err := python.Interpreter(t.Context())
	if err != nil && os.Getenv("DIARCHY_PYTHON") == "" {
		t.Skip(err)
	}
	check(t, err)
	return path
}

// shortDir has room for the paths of sockets.
func shortDir(t testing.TB) string {
	dir, err := shorttemp.Mkdir("py")
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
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

func diarchy(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "diarchy")
	check(t, program.Diarchy(path))
	return path
}

func TestPack(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		check(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		check(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	for _, name := range strings.Fields(`lib/deep/a.py lib/notes.txt diarchy/__init__.py test_machine.py tests/b.py .git/c.py env/pyvenv.cfg env/d.py
		secret.env worker.py fees.py tariff/prices/eu.json tariff/.env tariff/test_prices.py tariff/old.pyc __main__.py`) {
		write(name, "")
	}
	write("tariff/__init__.py", "def fee():\n    from fees import FEE\n")
	check(t, os.Symlink("lib/deep", filepath.Join(dir, "shared")))
	const tariff = " fees.py machine.py tariff/__init__.py tariff/prices/eu.json"
	for source, want := range map[string]string{
		"# the worker\nimport os  # not worker":   " machine.py",
		"\ufeffimport tariff\r\n":                 tariff,
		"import os as o, \\\n  lib.deep.a as a":   " lib/deep/a.py machine.py",
		"if x: from shared import a":              " machine.py shared/a.py",
		"files('tariff').joinpath(p).read_text()": tariff,
		`importlib.import_module(f"tariff.{x}")`:  tariff,
		`importlib.import_module(f"tariff_{x}")`:  " fees.py lib/deep/a.py machine.py shared/a.py tariff/__init__.py tariff/prices/eu.json worker.py",
	} {
		write("machine.py", source)
		packed, err := python.Pack(dir, "/bin/python")
		check(t, err)
		if got := python.Contents(packed); !slices.Equal(got, strings.Fields("diarchy/__init__.py"+want)) {
			t.Errorf("%q: packed %v, want%s", source, got, want)
		}
	}
	write("pyproject.toml", "\ufeff[project]\r\nname = \"shop\"\r\n")
	if got := python.Name(dir); got != "shop" {
		t.Errorf("with a byte order mark, the name is %q", got)
	}
	if _, err := python.Pack(dir, "python3"); err == nil {
		t.Error("packed for an interpreter that a node cannot find")
	}
	if got := python.Name(queue); got != "queue" {
		t.Errorf("the name is %q", got)
	}
}

// 'pip install' and 'npm pack' take these files from the package's own directory.
func TestPackagesHaveLicenceAndReadme(t *testing.T) {
	license, err := os.ReadFile("../../LICENSE")
	check(t, err)
	for _, dir := range []string{".", "../typescript"} {
		if copied, _ := os.ReadFile(dir + "/LICENSE"); !bytes.Equal(copied, license) {
			t.Errorf("%s/LICENSE is no copy of the project's", dir)
		}
		_, err := os.Stat(dir + "/README.md")
		check(t, err)
	}
	_, wheel, err := python.Wheel("1.0.0", license)
	check(t, err)
	z, err := zip.NewReader(bytes.NewReader(wheel), int64(len(wheel)))
	check(t, err)
	metadata, err := fs.ReadFile(z, "diarchy-1.0.0.dist-info/METADATA")
	check(t, err)
	for _, want := range []string{"\nLicense: MPL-2.0\n", "\n\n# diarchy\n"} {
		if !strings.Contains(string(metadata), want) {
			t.Errorf("%q is not in\n%s", want, metadata)
		}
	}
}

// A node quotes the last line of a plugin that does not start.
func TestLastLineNamesTheMistake_python(t *testing.T) {
	t.Parallel()
	py, dir := interpreter(t), t.TempDir()
	for source, want := range map[string]string{
		"\ndef f(a b): pass":            "(machine.py, line 2)",
		"import json\njson.loads('')":   "machine.py:2: JSONDecodeError",
		"open(__file__ + '/../a.json')": "put a.json into a package",
		"":                              "without calling diarchy.plugin.serve",
	} {
		check(t, os.WriteFile(filepath.Join(dir, "machine.py"), []byte(source), 0o600))
		packed, err := python.Pack(dir, py)
		check(t, err)
		check(t, os.WriteFile(filepath.Join(dir, "packed"), packed, 0o600))
		out, err := exec.Command(py, filepath.Join(dir, "packed")).CombinedOutput()
		if lines := strings.Split(strings.TrimSpace(string(out)), "\n"); err == nil || !strings.Contains(lines[len(lines)-1], want) {
			t.Errorf("%q: %v, want %q in the last line of\n%s", source, err, want, out)
		}
	}
}

// Libraries such as babel open files beside their code.
func TestPackedCodeFindsItsFiles_python(t *testing.T) {
	t.Parallel()
	py, dir, own := interpreter(t), t.TempDir(), t.TempDir()
	for name, text := range map[string]string{
		"machine.py":          "import coins, lister, plain\nraise SystemExit(f'{coins.DIGITS} {lister.NAMES} {plain.__file__.split(\"/\")[-3]}')",
		"coins/__init__.py":   "import importlib.resources\nDIGITS = open(str(importlib.resources.files(__name__) / 'eur/digits')).read()",
		"coins/eur/digits":    "2",
		"lister/__init__.py":  "import os\nNAMES = [n for n in sorted(os.listdir(__path__[0])) if n.endswith('.py')]",
		"lister/countries.py": "",
		"plain/__init__.py":   "",
		"plain/py.typed":      "",
	} {
		check(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		check(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	packed, err := python.Pack(dir, py)
	check(t, err)
	check(t, os.WriteFile(filepath.Join(dir, "packed"), packed, 0o600))
	temp := t.TempDir()
	for _, env := range []string{"PLUGIN_UNIX_SOCKET_DIR=" + own, "PLUGIN_UNIX_SOCKET_DIR=" + own, "PLUGIN_UNIX_SOCKET_DIR="} {
		out, _ := exec.Command("env", env, "TMPDIR="+temp, py, filepath.Join(dir, "packed")).CombinedOutput()
		if got := strings.TrimSpace(string(out)); got != "2 ['__init__.py', 'countries.py'] packed" {
			t.Errorf("with %s: %s", env, got)
		}
	}
	if left, _ := os.ReadDir(temp); len(left) > 0 {
		t.Errorf("it has left %v", left)
	}
}

// The order of a directory differs between file systems, and so between replicas. That of the program's archive does not.
func TestUnpackedFilesAreListedInOrder_python(t *testing.T) {
	t.Parallel()
	py, dir := interpreter(t), t.TempDir()
	check(t, os.Mkdir(filepath.Join(dir, "rules"), 0o700))
	// A file system may list in the order of creation, so a first name is added late.
	const machine = `import glob, importlib.resources, os, rules
home = importlib.resources.files(rules)
(home / "0").touch()
path = str(home)
ways = [home.iterdir(), home.glob("*"), os.listdir(path), glob.glob(path + "/*"), next(os.walk(path))[2], os.scandir(path)]
raise SystemExit(" ".join("".join(name for name in map(os.path.basename, way) if len(name) == 1) for way in ways))`
	check(t, os.WriteFile(filepath.Join(dir, "machine.py"), []byte(machine), 0o600))
	for name := range strings.FieldsSeq("__init__.py a b c d e f") {
		check(t, os.WriteFile(filepath.Join(dir, "rules", name), nil, 0o600))
	}
	packed, err := python.Pack(dir, py)
	check(t, err)
	check(t, os.WriteFile(filepath.Join(dir, "packed"), packed, 0o600))
	site := t.TempDir() // as with the .pth file of a package that is installed for editing
	check(t, os.WriteFile(filepath.Join(site, "sitecustomize.py"), []byte("import glob, pathlib"), 0o600))
	program := exec.Command(py, filepath.Join(dir, "packed"))
	program.Env = append(os.Environ(), "PYTHONPATH="+site)
	out, _ := program.CombinedOutput()
	if got := strings.TrimSpace(string(out)) + " "; got != strings.Repeat("0abcdef ", 6) {
		t.Errorf("the orders are %s", got)
	}
}

// The tests in Python import the package from its wheel, and get a node that runs the queue.
func TestPackage_python(t *testing.T) {
	t.Parallel()
	py, binary, dir := interpreter(t), diarchy(t), shortDir(t)
	name, wheel, err := python.Wheel("1.2.3-dev+abc", nil)
	check(t, err)
	check(t, os.WriteFile(filepath.Join(dir, name), wheel, 0o600))
	blocks := run(t, ".", binary, "plugin", "build", queue, "--out", filepath.Join(dir, "queue"))
	for group, machine := range map[string]string{"kv": "builtin:kv", "queue": "plugin:queue"} {
		blocks += fmt.Sprintf("group %q {\n engine = \"vsr\"\n machine = %q\n replicas = 1\n}\n", group, machine)
	}
	c, err := dev.NewCluster(dev.ClusterConfig{Binary: binary, Dir: dir, Nodes: 1, Blocks: blocks, AnyPorts: true})
	check(t, err)
	defer c.Kill()
	check(t, c.Start(eventually.Context(t)))
	addr, path := c.Nodes[0].ClientAddr(), "PYTHONPATH="+filepath.Join(dir, name)
	for _, tests := range []string{"tests", queue} {
		t.Log(run(t, tests, path, "DIARCHY_TEST_NODE="+addr, py, "-m", "unittest"))
	}

	for _, body := range []string{"0s", "nonsense"} {
		run(t, ".", binary, "propose", "queue", `{"put":{"tries":1,"body":"`+body+`"}}`, "--addr", addr)
	}
	worker := exec.Command("env", path, py, queue+"/worker.py", addr, "queue")
	worker.Stderr = t.Output()
	check(t, worker.Start())
	defer worker.Wait()
	defer worker.Process.Kill()
	eventually.True(t, "the worker has done one job, and failed the other", func() bool {
		return strings.Contains(run(t, ".", binary, "query", "queue", "", "--addr", addr), `"jobs":1,"ready":0,"taken":0,"dead":1`)
	})
}
