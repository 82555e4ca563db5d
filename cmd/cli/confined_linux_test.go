package cli

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/sdks/python"
)

func TestConfinedBuilds_long(t *testing.T)            { sqlInGo.livesConfined(t) }
func TestConfinedBuilds_long_typescript(t *testing.T) { sqlInTypeScript.livesConfined(t) }

func TestConfinedBuilds_long_python(t *testing.T) {
	p := sqlInPython
	p.prepare = func(t *testing.T, _ string) string { return fmt.Sprintf("python = %q", newVenv(t)+"/bin/python") }
	p.livesConfined(t)
}

func newVenv(t *testing.T) string {
	interpreter, err := python.Interpreter(t.Context())
	if err != nil {
		t.Skip(err)
	}
	venv := tempHere(t) + "/venv"
	// Each of the interpreter's directories is linked, since it may be in a virtual environment itself.
	const create = `import sys, venv, glob; venv.create(sys.argv[1], symlinks=True); ` +
		`open(glob.glob(sys.argv[1] + "/lib/*/site-packages")[0] + "/outer.pth", "w").write("\n".join(sys.path))`
	if out, err := exec.Command(interpreter, "-I", "-c", create, venv).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return venv
}

// A confiningNode is alone in its cluster, and takes builds.
type confiningNode struct {
	*started
	t         *testing.T
	dir, addr string
}

func newConfiningNode(t *testing.T, dir, settings string) confiningNode {
	if err := plugins.CheckConfinement(); errors.Is(err, plugins.ErrCannotConfine) {
		t.Skip(err)
	}
	keygen(t, dir+"/key", "")
	signers := write(t, dir+"/signers", "* "+readAll(t, dir+"/key.pub"))
	flags, addr := soloFlags(t, dir+"/data")
	file := write(t, dir+"/node.hcl", fmt.Sprintf("deploy {\n signers_file = %q\n %s\n}\n", signers, settings))
	n := confiningNode{start(t, nil, append(flags, "-c", file)...), t, dir, addr}
	n.run("ready", "--wait")
	return n
}

func (n confiningNode) run(args ...string) string {
	n.t.Helper()
	return must(n.t, append(args, "--addr", n.addr, "--timeout", "2m")...)
}

func (n confiningNode) deploy(project string, flags ...string) string {
	n.t.Helper()
	return n.run(append([]string{"deploy", project, "--group", "orders", "--key", n.dir + "/key", "--skip-verify"}, flags...)...)
}

func (n confiningNode) hasApples(count int) {
	n.t.Helper()
	if out := n.run("query", "orders", `{"stock":{"item":"apples"}}`); !regexp.MustCompile(fmt.Sprintf(`"count": ?%d\b`, count)).MatchString(out) {
		n.t.Errorf("%s, expected %d apples", out, count)
	}
	confined := 0
	for _, started := range regexp.MustCompile(`(?:plugin|queries) started.* pid=(\d+)`).FindAllStringSubmatch(n.output(), -1) {
		status, err := os.ReadFile("/proc/" + started[1] + "/status")
		if err == nil && !strings.Contains(string(status), "NoNewPrivs:\t1") {
			n.t.Errorf("not confined: %s", started[0])
		} else if err == nil {
			confined++
		}
	}
	if confined == 0 {
		n.t.Error("no process of the build runs")
	}
}

// lives deploys a project, calls a function that upgrades it, and restores a backup.
func (n confiningNode) lives(project string, upgrade func()) {
	n.deploy(project, "--replicas", "1")
	n.run("propose", "orders", addApple)
	n.hasApples(1)
	upgrade()
	n.hasApples(1)
	n.run("group", "snapshot", "save", "orders", n.dir+"/backup")
	n.run("propose", "orders", addApple)
	n.hasApples(2)
	n.run("group", "snapshot", "restore", "orders", n.dir+"/backup", "--confirm", "orders")
	n.hasApples(1)
}

func (p sqlProject) livesConfined(t *testing.T) {
	t.Run("in memory", func(t *testing.T) {
		project := filepath.Join(tempHere(t), "orders")
		must(t, "plugin", "new", project, "--lang", p.language)
		n := newConfiningNode(t, tempHere(t), p.prepare(t, project))
		n.lives(project, func() {
			edit(t, filepath.Join(project, p.file), fmt.Sprintf(p.version, 1), fmt.Sprintf(p.version, 2))
			n.deploy(project)
		})
	})
	t.Run("on SQLite", func(t *testing.T) {
		project, settings, migrate := p.create(t)
		n := newConfiningNode(t, tempHere(t), settings)
		n.lives(project, func() {
			before := n.database()
			migrate(goodStep)
			if out := n.deploy(project, "--dry-run"); strings.Contains(out, "could not take over") {
				t.Error(out)
			}
			n.deploy(project)
			n.hasApples(1)
			if !os.SameFile(before, n.database()) || strings.Contains(n.output(), "gets a copy of the state") {
				t.Error("the upgrade has copied the database")
			}
			if p.language != "go" { // whose queries need no further process
				n.await(t, `process for queries started.*plugin=orders@2`)
			}
			if out := n.run("group", "select", "orders", "select cents from prices", "--tsv"); out != "250\n" {
				t.Errorf("the migration has made %q", out)
			}
		})
		if strings.Contains(n.output(), "has not started") {
			t.Error("a process for queries has not started")
		}
	})
}

func (n confiningNode) database() os.FileInfo {
	files := databasesIn(n.t, n.dir)
	if len(files) != 1 {
		n.t.Fatalf("the databases are %q", files)
	}
	info, err := os.Stat(files[0])
	if err != nil {
		n.t.Fatal(err)
	}
	return info
}

// The node's files are below a path that builds may read.
func TestDeployedBuildReadsNothingOfTheNode_python(t *testing.T) {
	dir, project, venv := tempHere(t), tempHere(t)+"/orders", newVenv(t)
	n := newConfiningNode(t, dir, fmt.Sprintf("python = %q\n read_paths = [%q]", venv+"/bin/python", dir))
	must(t, "plugin", "new", project, "--lang", "python")
	edit(t, project+"/machine.py", "    @query\n", `    @query
    def read(self, path: str) -> str:
        try:
            with open(path, "rb"):
                return "opened"
        except OSError as error:
            return type(error).__name__

    @query
`)
	rates := write(t, dir+"/rates", "listed")
	n.deploy(project, "--replicas", "1")
	for path, want := range map[string]string{
		rates: "opened", venv + "/pyvenv.cfg": "opened",
		dir + "/node.hcl": "PermissionError", dir + "/data/node.json": "PermissionError", project + "/machine.py": "PermissionError",
		fmt.Sprintf("/proc/%d/cmdline", n.cmd.Process.Pid): "PermissionError",
	} {
		if got := n.run("query", "orders", fmt.Sprintf(`{"read":{"path":%q}}`, path)); !strings.Contains(got, want) {
			t.Errorf("%s: %s, expected %s", path, got, want)
		}
	}
}
