//go:build unix

package pluginsuite

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

// mistakes are those of an author in one language.
type mistakes struct {
	language
	interpreter func(testing.TB) string
	// machine reads the clock when it is loaded, and its examples lack the command "forgotten".
	machine string
	// client prints what becomes of the queries "refuse", "crash" and "nan", at the address ADDR.
	client string
	// advice is in the output of verify.
	advice []string
}

func TestMistakes_python(t *testing.T) {
	mistakes{inPython, findPython, `import time
from dataclasses import dataclass
from diarchy.plugin import Machine, Refused, command, query, serve
LOADED = time.time() // 10**8
@dataclass
class M(Machine):
    name = "m"
    @command
    def loaded(self): return LOADED
    @command
    def forgotten(self): return 0
    @query
    def refuse(self): raise Refused("no such item")
    @query
    def crash(self): raise RuntimeError("a bug")
    @query
    def nan(self): return {"mean": float("nan")}
    def example_command(self, random): return {"loaded": {}}
serve(M)
`, `import diarchy
with diarchy.Client(["ADDR"]) as client:
    for name in ("refuse", "crash", "nan"):
        try:
            client.group("m-vsr").query({name: {}})
        except diarchy.Error as e:
            print(isinstance(e, diarchy.Refused), e.code, e.happened, e.message)
`, []string{"self.entry.when", "example_command", "TZ: the plugin sets it itself"}}.test(t)
}

func TestMistakes_typescript(t *testing.T) {
	mistakes{inTypeScript, findNode, `import { command, Machine, query, Refused, Timers } from "diarchy/plugin";
const LOADED = Math.floor(Date.now() / 1e11);
export default class M extends Machine {
  readonly name = "m";
  timers = new Timers(() => {});
  loaded = command(() => (this.timers.set("soon", Date.now() + 1000, undefined), LOADED));
  forgotten = command(() => 0);
  refuse = query(() => { throw new Refused("no such item"); });
  crash = query(() => { throw new Error("a bug"); });
  nan = query(() => ({ mean: NaN }));
  override exampleCommand(): unknown { return { loaded: {} }; }
}
`, `import { Client, DiarchyError, Refused } from "diarchy";
const client = new Client(["ADDR"]);
for (const name of ["refuse", "crash", "nan"]) {
  await client.group("m-vsr").query({ [name]: {} }).catch((e: DiarchyError) => console.log(e instanceof Refused, e.code, e.happened, e.message));
}
await client.close();
`, []string{"this.entry.when", "exampleCommand", "a timer is due in 54 years"}}.test(t)
}

func (m mistakes) test(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "My Projects")
	binary, project, interpreter := filepath.Join(t.TempDir(), "diarchy"), filepath.Join(dir, "m"), m.interpreter(t)
	check(t, program.Diarchy(binary))
	run(t, ".", binary, "plugin", "new", project, "--lang", m.name)
	if m.name == inTypeScript.name {
		install(t, project)
	}
	expect := func(out string, patterns ...string) {
		t.Helper()
		for _, p := range patterns {
			if !regexp.MustCompile(p).MatchString(out) {
				t.Errorf("%s is not in:\n%s", p, out)
			}
		}
	}
	verify := func(path string) string {
		out, _ := exec.Command(binary, "plugin", "verify", path, "--n", "20", "--check", "deterministic", "--shrink", "0s", "--save", dir).CombinedOutput()
		return string(out)
	}
	m.edit(t, project, func(string) string { return strings.Replace(m.machine, "LOADED = ", "LOADED = missing + ", 1) })
	expect(verify(project), `^Error: (machine.py:4: NameError|ReferenceError: missing.*machine.ts:2)`)

	// The link gives the interpreter a path with a space. It leads to the whole installation, which may be a virtual environment.
	check(t, os.Symlink(filepath.Dir(filepath.Dir(interpreter)), dir+"/tools"))
	interpreter = filepath.Join(dir, "tools", filepath.Base(filepath.Dir(interpreter)), filepath.Base(interpreter))
	m.edit(t, project, func(string) string { return m.machine })
	check(t, os.WriteFile(project+"/prices.json", nil, 0o600))
	expect(run(t, project, binary, "plugin", "build", ".", "--interpreter", interpreter), `packed: diarchy/, machine\.`, `left out: .*prices\.json`)
	out := verify(project + "/bin/m")
	untraceable := m.name == inTypeScript.name && strings.Contains(out, "the host's name: the machine does not start") // as in some containers
	if runtime.GOOS == "linux" && runtime.GOARCH == "amd64" && !untraceable {
		expect(out, append(m.advice, "likely cause: the clock", "no example sent them: the commands forgotten\n")...)
	}

	node := start(t, project, binary, "dev", "--any-ports", "--nodes", "1", "--engine", "vsr", "--plugin", "bin/m")
	check(t, os.RemoveAll(project+"/machine.test.ts")) // it is for another machine
	expect(m.language.client(t, project, strings.Replace(m.client, "ADDR", node.await(t, `DIARCHY_ADDR=([\d.:]+)\s`), 1)),
		`(?i)^true invalid no no such item\nfalse invalid no .*a bug.*\nfalse invalid no .*JSON has no NaN`)
}
