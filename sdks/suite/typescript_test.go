//go:build unix

package suite

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

const typescript = "../typescript"

// inTypeScript returns a command that runs in the TypeScript package, with its tools.
func inTypeScript(t testing.TB, name string, args ...string) *exec.Cmd {
	if _, err := os.Stat(typescript + "/node_modules"); err != nil {
		t.Skip("needs the tools that 'make test-typescript' installs")
	}
	cmd := exec.Command(name, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = typescript, t.Output(), t.Output()
	return cmd
}

func typescriptCommand(t testing.TB) []string { return typescriptCommandIn(t, ".") }

// typescriptCommandIn runs the driver of the package in a directory. It is bundled once, because the suite starts it
// dozens of times.
func typescriptCommandIn(t testing.TB, dir string) []string {
	driver := filepath.Join(t.TempDir(), "driver.mjs")
	check(t, inTypeScript(t, "node_modules/.bin/esbuild", dir+"/test/driver.ts", "--bundle", "--platform=node", "--format=esm",
		"--target=node20", "--log-level=warning", "--outfile="+driver).Run())
	return []string{"node", driver}
}

func TestTypeScript_typescript(t *testing.T) {
	t.Parallel()
	run(t, typescriptCommand(t), "vsr")
}

func TestTypeScriptOnRaft_long_typescript(t *testing.T) { run(t, typescriptCommand(t), "raft") }

// What the cases for all clients cannot see.
func TestTypeScriptInterface_typescript(t *testing.T) {
	t.Parallel()
	tests := inTypeScript(t, "node", "--import", "tsx", "--test", "--test-reporter=spec", "test/live.test.ts")
	binary := filepath.Join(t.TempDir(), "diarchy")
	check(t, program.Diarchy(binary))
	c := subject{binary: binary, engine: "vsr"}.start(t, 1, "", nil)
	tests.Env = append(tests.Environ(), "DIARCHY_TEST_NODE="+c.relays[c.Nodes[0]].addr)
	check(t, tests.Run())
}
