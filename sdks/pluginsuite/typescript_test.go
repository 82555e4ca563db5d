//go:build unix

package pluginsuite

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
	"github.com/diarchy/diarchy/plugins/fsmpb"
	"github.com/diarchy/diarchy/sdks/typescript"
)

func TestChecksumIsTheSameInAnyDirectory_typescript(t *testing.T) {
	t.Parallel()
	one, err := inTypeScript.pack(t, inTypeScript.queue)
	check(t, err)
	other, err := inTypeScript.pack(t, inTypeScript.queue)
	check(t, err)
	if !bytes.Equal(one, other) {
		t.Error("the same sources give another program")
	}
}

// A node quotes the last line of a plugin that does not start. The program lies in its project, where
// Node takes it for a module; in the other tests it is CommonJS.
func TestLastLineNamesTheMistake_typescript(t *testing.T) {
	t.Parallel()
	project := typeScriptProject(t, inTypeScript.ledger)
	const class = "import { Machine } from 'diarchy/plugin'\nexport default class extends Machine { name = 'm'; "
	for source, want := range map[string]string{
		"\nfunction f(a b) {}":      "machine.ts:2:13",
		"import 'absent'":           `Could not resolve "absent"`,
		"\nJSON.parse('')":          "(machine.ts:2)",
		"export const machine = 0":  "export default class",
		class + "seen = /a/ }":      "seen is a RegExp",
		class + "n = BigInt('x') }": "(machine.ts:2)",
	} {
		check(t, os.WriteFile(filepath.Join(project, "machine.ts"), []byte(source), 0o600))
		packed, err := typescript.Pack(t.Context(), project, findNode(t))
		said := fmt.Sprint(err)
		if err == nil {
			check(t, os.WriteFile(filepath.Join(project, "packed"), packed, 0o600))
			cmd := exec.CommandContext(eventually.Context(t), findNode(t), "--enable-source-maps", filepath.Join(project, "packed"))
			cmd.Env = []string{fsmpb.CookieKey + "=" + fsmpb.CookieValue}
			_, _ = cmd.StdinPipe() // a plugin exits at the end of its input
			out, _ := cmd.CombinedOutput()
			said = string(out[bytes.LastIndexByte(bytes.TrimSpace(out), '\n')+1:])
		}
		if !strings.Contains(said, want) {
			t.Errorf("%q gave %q, want %q", source, said, want)
		}
	}
}

func TestExample_typescript(t *testing.T) {
	t.Parallel()
	project, binary := typeScriptProject(t, inTypeScript.queue), filepath.Join(t.TempDir(), "diarchy")
	check(t, program.Diarchy(binary))
	run(t, project, "../node_modules/.bin/tsx", "--test", "machine.test.ts")
	blocks := run(t, project, binary, "plugin", "build", ".") + "group \"queue\" {\n engine = \"raft\"\n machine = \"plugin:m\"\n replicas = 1\n}\n"
	c, err := dev.NewCluster(dev.ClusterConfig{Binary: binary, Dir: shortDir(t), Nodes: 1, Blocks: blocks, AnyPorts: true})
	check(t, err)
	defer c.Kill()
	check(t, c.Start(eventually.Context(t)))
	addr := c.Nodes[0].ClientAddr()
	for _, body := range []string{"0s", "nonsense"} {
		run(t, ".", binary, "propose", "queue", `{"put":{"tries":1,"body":"`+body+`"}}`, "--addr", addr)
	}
	worker := start(t, project, findNode(t), "--import", "tsx", "worker.ts", addr, "queue")
	defer worker.stop()
	eventually.True(t, "the worker has done one job, and failed the other", func() bool {
		return strings.Contains(run(t, ".", binary, "query", "queue", "", "--addr", addr), `"jobs":1,"ready":0,"taken":0,"dead":1`)
	})
}

// At this number of commands, the size of the process grows as fast without a leak as with one.
func TestVerifyTellsLeaksFromGarbage_long_typescript(t *testing.T) {
	binary, project := inTypeScript.testedProject(t)
	verify := []string{binary, "plugin", "verify", project, "--check", "memory", "--n", "50000"}
	if out := run(t, project, verify...); !strings.Contains(out, "MiB in use") {
		t.Errorf("the plugin has not reported its memory:\n%s", out)
	}
	inTypeScript.edit(t, project, func(source string) string {
		return strings.Replace(source, "return stock;", "leak.push(Array(50).fill(0)); return stock;", 1) + "const leak = [];"
	})
	if out, err := exec.Command(verify[0], verify[1:]...).CombinedOutput(); err == nil || !strings.Contains(string(out), "not part of its state") {
		t.Errorf("a leak gave %v:\n%s", err, out)
	}
}

func TestDevStopsAtABreakpoint_typescript(t *testing.T) {
	t.Parallel()
	project, binary := typeScriptProject(t, "../../internal/app/scaffold/typescript"), filepath.Join(t.TempDir(), "diarchy")
	check(t, program.Diarchy(binary))
	inTypeScript.edit(t, project, strings.NewReplacer("return stock;", "debugger; return stock;").Replace)
	node := start(t, project, binary, "dev", "--any-ports", "--plugin", ".", "--debug")
	debugger := start(t, project, findNode(t), "inspect", node.await(t, `'node inspect (\S+)'`))
	node.await(t, `waits for diarchy`)
	add := start(t, project, binary, "propose", "m-raft", `{"add":{"item":"apples","count":3}}`, "--timeout=10m",
		"--addr", node.await(t, `DIARCHY_ADDR=([\d.:]+)\s`))
	debugger.await(t, `(?s)break in .*debugger;`)
	fmt.Fprintln(debugger.keyboard, "exec item.repeat(by)")
	debugger.await(t, `applesapplesapples`)
	fmt.Fprintln(debugger.keyboard, "cont")
	add.await(t, `"count":3`)
}
