//go:build unix

package suite

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
	"github.com/diarchy/diarchy/internal/testkit/promises"
)

// The lists also have the names for plugins, which are in the same packages.
func TestReleasedNames_python(t *testing.T) {
	t.Parallel()
	command := pythonCommand(t)
	command[len(command)-1] = "../python/tests/names.py"
	keepNames(t, "python", exec.Command(command[0], command[1:]...))
}

func TestReleasedNames_typescript(t *testing.T) {
	t.Parallel()
	keepNames(t, "typescript", inTypeScript(t, "node", "--import", "tsx", "test/names.ts"))
}

func keepNames(t *testing.T, list string, lister *exec.Cmd) {
	lister.Stdout, lister.Stderr = nil, t.Output()
	out, err := lister.Output()
	check(t, err)
	promises.Keep(t, list, strings.Split(strings.TrimSpace(string(out)), "\n"))
}

func TestReleasedClient_python(t *testing.T)     { releasedClient(t, releasedPython, "vsr") }
func TestReleasedClient_typescript(t *testing.T) { releasedClient(t, releasedTypeScript, "vsr") }

func TestReleasedClientOnRaft_long_python(t *testing.T) { releasedClient(t, releasedPython, "raft") }
func TestReleasedClientOnRaft_long_typescript(t *testing.T) {
	releasedClient(t, releasedTypeScript, "raft")
}

func TestReleasedNodes_long_python(t *testing.T)     { releasedNodes(t, pythonCommand(t)) }
func TestReleasedNodes_long_typescript(t *testing.T) { releasedNodes(t, typescriptCommand(t)) }

// releasedNodes runs today's client against the nodes of the previous release.
func releasedNodes(t *testing.T, command []string) {
	binary := promises.BuildPrevious(t, t.TempDir())
	for _, engine := range []string{"vsr", "raft"} {
		c := subject{command: command, binary: binary, engine: engine, released: true}.start(t, 3, "", nil)
		t.Run(engine+"/crowd loses answers", func(t *testing.T) { crowdLosesAnswers(t, c) })
		t.Run(engine+"/crowd behind a proxy", func(t *testing.T) { crowdBehindProxy(t, c) })
	}
}

func releasedPython(t *testing.T, root string) []string {
	return pythonCommandIn(t, filepath.Join(root, "sdks/python"))
}

// The released package gets today's versions of the packages that it needs.
func releasedTypeScript(t *testing.T, root string) []string {
	dir := filepath.Join(root, "sdks/typescript")
	modules, err := filepath.Abs(typescript + "/node_modules")
	check(t, err)
	check(t, os.Symlink(modules, filepath.Join(dir, "node_modules")))
	return typescriptCommandIn(t, dir)
}

// releasedClient runs the previous release's client against today's nodes. What a client learns later needs
// a case of its own.
func releasedClient(t *testing.T, driver func(t *testing.T, root string) []string, engine string) {
	t.Parallel()
	cases := map[string]func(*testing.T, *cluster){
		"keys": keys, "errors": refusals, "watch": watch, "events and calls": eventsAndCalls, "lock": lock, "lost lock": lostLock,
	}
	promises.WithPackages(t, true, func(t *testing.T, root string) {
		command, binary := driver(t, root), filepath.Join(t.TempDir(), "diarchy")
		check(t, program.Diarchy(binary))
		c := subject{command: command, binary: binary, engine: engine}.start(t, 3, "", nil)
		for _, name := range slices.Sorted(maps.Keys(cases)) {
			c.mend()
			t.Run(name, func(t *testing.T) { cases[name](t, c) })
		}
	})
}
