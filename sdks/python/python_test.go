//go:build unix

package python_test

//test:norace its tests start processes, which the race detector does not watch

import (
	"archive/zip"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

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
	dir, err := os.MkdirTemp(dev.ShortTemp(), "py")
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
	for _, name := range strings.Fields("machine.py lib/deep/a.py diarchy/__init__.py test_machine.py tests/b.py .git/c.py env/pyvenv.cfg env/d.py secret.env") {
		check(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		check(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	check(t, os.Symlink("lib/deep", filepath.Join(dir, "shared")))
	packed, err := python.Pack(dir, "/bin/python")
	check(t, err)
	z, err := zip.NewReader(bytes.NewReader(packed), int64(len(packed)))
	check(t, err)
	var names []string
	for _, f := range z.File {
		names = append(names, f.Name)
	}
	if want := strings.Fields("__main__.py diarchy/ diarchy/__init__.py lib/ lib/deep/ lib/deep/a.py machine.py shared/ shared/a.py"); !slices.Equal(names, want) {
		t.Errorf("packed %v, want %v", names, want)
	}
	if _, err := python.Pack(dir, "python3"); err == nil {
		t.Error("packed for an interpreter that a node cannot find")
	}
	if got := python.Name(queue); got != "queue" {
		t.Errorf("the name is %q", got)
	}
}

// A node quotes the last line of a plugin that does not start.
func TestLastLineNamesTheMistake_python(t *testing.T) {
	t.Parallel()
	py, dir := interpreter(t), t.TempDir()
	for source, want := range map[string]string{
		"\ndef f(a b): pass":          "(machine.py, line 2)",
		"import json\njson.loads('')": "machine.py:2: JSONDecodeError",
		"":                            "without calling diarchy.plugin.serve",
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
