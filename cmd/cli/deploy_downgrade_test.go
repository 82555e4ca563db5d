//go:build unix

package cli

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/typed"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/sdks/python"
	"github.com/diarchy/diarchy/sdks/typescript"
)

// All wallets count euros in version 1, and convert them to cents in any other.
const (
	refusedDowngrade = `version "1" is older than version "2".*--allow-downgrade.*nothing was changed`
	refusedReturn    = `has written the group's state before.*--allow-downgrade.*nothing was changed`
)

type wallet struct{ Amount int }

func walletInGo(version string) fsm.Machine {
	config := typed.Config[wallet]{Name: "wallet", Version: version, Migrate: func(w *wallet, from string, _ []byte) error {
		if from == "1" {
			w.Amount *= 100
		}
		return nil
	}}
	return typed.New(config,
		typed.OnCommand(typed.Command[wallet, int]("pay"), func(w *wallet, _ *typed.Context, paid wallet) (int, error) {
			if paid.Amount < 0 && version == "2" {
				panic("a refund")
			}
			w.Amount += paid.Amount
			return w.Amount, nil
		}))
}

// withWalletInGo runs a test on a group that has 700 cents in version 2.
// A build reports the version that ends its name, so "stale_1" has a name without an order.
func withWalletInGo(t *testing.T, test func(m *mall)) {
	dir := tempHere(t)
	keygen(t, filepath.Join(dir, "key"), "")
	write(t, filepath.Join(dir, "shop"), fakeProgram)
	write(t, filepath.Join(dir, "token"), "unused")
	signers := "* " + readAll(t, filepath.Join(dir, "key.pub"))
	config := framework.NodeConfig{
		Name: "n1", Engines: engines,
		Machines: func(_, machine string) (fsm.Factory, error) {
			_, version, _ := strings.Cut(machine, "@")
			return func(context.Context) (fsm.Machine, error) { return walletInGo(version), nil }, nil
		},
		Deploy: framework.DeployConfig{
			Signers: func() (programs.Signers, error) { return programs.ParseSigners(signers) },
			Start: func(_ context.Context, _ string, b programs.Bundle) (fsm.Machine, error) {
				return walletInGo(strings.TrimPrefix(b.Version, "stale_")), nil
			},
		},
	}
	synctest.Test(t, func(t *testing.T) {
		m := &mall{t: t, dir: dir, rig: noderig.New(t)}
		p, err := m.rig.Launch(config, streamnet.NewFaults(), func(n *framework.Node) service.Service { return n })
		if err != nil {
			t.Fatal(err)
		}
		defer p.Kill()
		m.rig.Form()
		m.node, m.addr = p.Node, p.Info.ClientAddr
		eventually.True(t, "the cluster has its level", p.Node.RefusesDowngrades)
		m.deploy("1", "--group wallet --replicas 1", "created group")
		m.expect(`propose wallet {"pay":{"Amount":7}}`, `\b7\n`)
		m.deploy("2", "--group wallet", "runs")
		test(m)
	})
}

func TestOlderBuildIsRefusedInGo(t *testing.T) {
	withWalletInGo(t, func(m *mall) {
		for _, line := range []string{"deploy --back --group wallet", "group upgrade wallet --plugin wallet@1"} {
			m.expect(line, "failure: .*"+refusedDowngrade)
		}
		for _, flags := range []string{"--group wallet", "--group wallet --dry-run", "--group wal*"} {
			m.deploy("stale_1", flags, "failure: .*"+refusedDowngrade)
		}
		m.expect("deploy --back --group wallet --allow-downgrade", "failure: .*has never run.*use --back shop@1")
		m.deploy("stale_2", "--group wallet", "runs") // another build of the same version
		m.deploy("2027.1", "--group wallet", "runs")
		m.deploy("2027.2", "--group wallet", "runs")
		m.deploy("2027.1", "--group wallet", "failure: .*"+refusedReturn)
		m.expect(`propose wallet {"pay":{"Amount":0}}`, `\b700\n`)
	})
}

func TestIntendedDowngrade(t *testing.T) {
	withWalletInGo(t, func(m *mall) {
		m.expect("deploy --back --group wallet --allow-downgrade", "version 1")
		m.deploy("2", "--group wallet", "failure: .*"+refusedReturn)
		m.deploy("3", "--group wallet", `failure: .*gone back from version "2".*--allow-downgrade`)
		m.expect(`propose wallet {"pay":{"Amount":0}}`, `\b700\n`)
		m.deploy("2", "--group wal* --allow-downgrade", "1 upgraded")
		m.expect("group upgrade wallet --plugin wallet@1 --allow-downgrade", "version 1")
	})
}

func TestOlderBuildOnAHaltedGroup(t *testing.T) {
	withWalletInGo(t, func(m *mall) {
		halt := func() {
			m.expect(`propose wallet {"pay":{"Amount":-1}} --timeout 5s`, "failure: ")
			eventually.True(m.t, "the group has halted", func() bool {
				s, _ := m.node.LocalStatus("wallet")
				return s.Machine.State == "halted"
			})
		}
		halt()
		m.deploy("1", "--group wallet", "failure: .*"+refusedDowngrade)
		m.expect("deploy --back --group wallet --allow-downgrade", "from command 2 on\n")
		m.deploy("2", "--group wallet --allow-downgrade", "runs")
		halt()
		m.expect("group resolve wallet --at 3 --upgrade wallet@1", "failure: .*"+refusedDowngrade)
		m.expect("group resolve wallet --at 3 --upgrade wallet@1 --allow-downgrade", "switches to")
	})
}

const walletInPython = `from dataclasses import dataclass
from diarchy.plugin import Machine, command, serve

@dataclass
class Wallet(Machine):
    name = "wallet"
    version = "VERSION"
    amount: int = 0

    def migrate(self, state: dict, version: str) -> None:
        if version == "1":
            state["amount"] *= 100

    @command
    def pay(self, amount: int) -> int:
        self.amount += amount
        return self.amount

if __name__ == "__main__":
    serve(Wallet)
`

const walletInTypeScript = `import { Machine } from "diarchy/plugin";

export default class Wallet extends Machine {
  readonly name = "wallet";
  override readonly version = "VERSION";
  amount = 0;

  override migrate(state: Record<string, unknown>, version: string): void {
    if (version === "1") state.amount = (state.amount as number) * 100;
  }

  override onCommand(data: Buffer): number {
    return (this.amount += JSON.parse(String(data)).pay.amount);
  }
}
`

func TestOlderBuildIsRefused_python(t *testing.T) {
	if _, err := python.Interpreter(t.Context()); err != nil {
		t.Skip(err)
	}
	refuseOlderBuild(t, "python", "machine.py", walletInPython, "raft", func(string) {})
}

func TestDevReloadsAnOlderVersion_python(t *testing.T) {
	if _, err := python.Interpreter(t.Context()); err != nil {
		t.Skip(err)
	}
	t.Parallel()
	project := filepath.Join(tempHere(t), "wallet")
	must(t, "plugin", "new", project, "--lang", "python")
	save := func(version string) {
		write(t, filepath.Join(project, "machine.py"), strings.Replace(walletInPython, "VERSION", version, 1))
	}
	save("2")
	d := start(t, []string{"TMPDIR=" + tempHere(t)}, slices.Concat(smallDev, []string{"--plugin", project})...)
	d.await(t, `DIARCHY_ADDR=`)
	save("1")
	d.await(t, `was upgraded to .*a migration may run again`)
	_ = d.cmd.Process.Signal(syscall.SIGINT)
	d.wait(t)
}

func TestOlderBuildIsRefused_typescript(t *testing.T) {
	modules, _ := filepath.Abs("../../sdks/typescript/node_modules")
	_, err := typescript.Interpreter(t.Context())
	if _, lacks := os.Stat(modules); err != nil || lacks != nil {
		t.Skipf("needs Node, and 'npm ci' in sdks/typescript: %v, %v", err, lacks)
	}
	refuseOlderBuild(t, "typescript", "machine.ts", walletInTypeScript, "vsr", func(project string) {
		s := site{t: t}
		s.check(os.Symlink(modules, filepath.Join(project, "../node_modules")))
		s.check(os.Mkdir(project+"/node_modules", 0o700))
		s.check(os.Symlink("../diarchy", project+"/node_modules/diarchy"))
	})
}

// refuseOlderBuild deploys versions 1 and 2, then 1 from a stale branch, and then 2 again.
func refuseOlderBuild(t *testing.T, language, file, source, engine string, install func(project string)) {
	t.Parallel()
	addr, project := devNode(t), filepath.Join(tempHere(t), "wallet")
	must(t, "plugin", "new", project, "--lang", language)
	install(project)
	expect := func(code int, pattern string, args ...string) {
		t.Helper()
		if out, got := diarchy(t, append(args, "--addr", addr, "--timeout", "2m")...); got != code || !regexp.MustCompile("(?s)"+pattern).MatchString(out) {
			t.Fatalf("%v: exit code %d, expected %d and %q in:\n%s", args, got, code, pattern, out)
		}
	}
	deploy := func(version string, flags ...string) []string {
		write(t, filepath.Join(project, file), strings.Replace(source, "VERSION", version, 1))
		return append([]string{"deploy", project, "--group", "wallet"}, flags...)
	}
	expect(0, "created group", deploy("1", "--replicas", "1", "--engine", engine)...)
	expect(0, `^7\n`, "propose", "wallet", `{"pay":{"amount":7}}`)
	expect(0, "version 2", deploy("2")...)
	expect(1, refusedDowngrade, deploy("1")...)
	expect(0, "nothing to do", deploy("2")...)
	expect(0, `^700\n`, "propose", "wallet", `{"pay":{"amount":0}}`)
	expect(0, "version 1", deploy("1", "--allow-downgrade")...)
	expect(1, refusedReturn, deploy("2")...)
}
