//go:build unix

package pluginsuite

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

// A wallet debits the sender before it looks for the receiver. Its texts have the place SETTING, and NUMBER for the
// number of a transfer.
type wallet struct {
	language
	source, declaration string
	processID           string
	// noInterpreter is a variable with which the interpreter is not found.
	noInterpreter string
}

func TestFaultyBuildIsRefused_python(t *testing.T) {
	findPython(t)
	wallet{inPython, `import os
from dataclasses import dataclass
from diarchy.plugin import Machine, Refused, command, serve
@dataclass
class Wallet(Machine):
    name = "wallet"
    SETTING
    cents: int = 0
    @command
    def send(self, to: str) -> int:
        self.cents -= 1
        if to != "bank":
            raise Refused("no such account")
        return NUMBER
    def example_command(self, random): return {"send": {"to": random.choice(["bank", "bnak"])}}
serve(Wallet)
`, "rejections_change_state = True", "os.getpid()", "DIARCHY_PYTHON=/no/python"}.test(t)
}

func TestFaultyBuildIsRefused_typescript(t *testing.T) {
	findNode(t)
	wallet{inTypeScript, `import { command, Machine, Refused, type Random } from "diarchy/plugin";
import * as z from "zod";
export default class Wallet extends Machine {
  readonly name = "wallet";
  SETTING
  cents = 0;
  send = command(z.object({ to: z.string() }), ({ to }) => {
    this.cents -= 1;
    if (to !== "bank") throw new Refused("no such account");
    return NUMBER;
  });
  override exampleCommand(random: Random): unknown { return { send: { to: random.pick(["bank", "bnak"]) } }; }
}
`, "override readonly rejectionsChangeState = true", "process.pid", "PATH="}.test(t)
}

func (w wallet) test(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("ssh-keygen"); err != nil {
		t.Skip(err)
	}
	binary, project := filepath.Join(t.TempDir(), "diarchy"), filepath.Join(t.TempDir(), "wallet")
	check(t, program.Diarchy(binary))
	run(t, ".", binary, "plugin", "new", project, "--lang", w.name)
	if w.name == inTypeScript.name {
		install(t, project)
	}
	run(t, project, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "key")
	rewrite := func(setting, number string) {
		w.edit(t, project, func(string) string {
			return strings.NewReplacer("SETTING", setting, "NUMBER", number).Replace(w.source)
		})
	}
	expect := func(code int, pattern string, words ...string) {
		t.Helper()
		cmd := exec.Command("env", words...)
		cmd.Dir = project
		if out, _ := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != code || !regexp.MustCompile(pattern).Match(out) {
			t.Fatalf("%s: expected the exit code %d and %s, got %d and:\n%s", words, code, pattern, cmd.ProcessState.ExitCode(), out)
		}
	}
	sign := []string{binary, "plugin", "sign", ".", "--key", "key", "--out", "wallet.build"}
	node := start(t, project, binary, "dev", "--any-ports", "--nodes", "1", "--engine", "vsr")
	addr := node.await(t, `DIARCHY_ADDR=([\d.:]+)\s`)

	rewrite("", "1")
	expect(1, `bnak.* is rejected with "no such account".*`+w.declaration+".*--skip-verify", sign...)
	if _, err := os.Stat(filepath.Join(project, "wallet.build")); err == nil {
		t.Error("a refused build was written")
	}
	expect(0, "wallet.build has", append(sign, "--skip-verify")...)
	run(t, project, binary, "plugin", "build", ".")
	expect(0, "not verified on this computer: found no .*\nwallet.build has",
		w.noInterpreter, binary, "plugin", "sign", "bin/wallet", "--key", "key", "--out", "wallet.build")

	rewrite(w.declaration, "1")
	expect(0, "its examples show no fault", sign...)

	rewrite(w.declaration, w.processID)
	expect(1, "packing .*\nError: .*not deterministic.*nothing was changed", binary, "deploy", ".", "--group", "wallet", "--replicas", "1", "--addr", addr)
}
