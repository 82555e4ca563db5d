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

func TestNewestReleasedClient_python(t *testing.T) { releasedClients(t, releasedPython, true, "vsr") }
func TestNewestReleasedClient_typescript(t *testing.T) {
	releasedClients(t, releasedTypeScript, true, "vsr")
}

func TestAllReleasedClients_long_python(t *testing.T) {
	releasedClients(t, releasedPython, false, "vsr", "raft")
}

func TestAllReleasedClients_long_typescript(t *testing.T) {
	releasedClients(t, releasedTypeScript, false, "vsr", "raft")
}

func TestReleasedNodes_long_python(t *testing.T) {
	releasedNodes(t, pythonCommand(t), promises.Newest(t))
}

func TestReleasedNodes_long_typescript(t *testing.T) {
	releasedNodes(t, typescriptCommand(t), promises.Newest(t))
}

func TestEarlierReleasedNodes_long_python(t *testing.T) {
	releasedNodes(t, pythonCommand(t), promises.Earlier(t))
}

func TestEarlierReleasedNodes_long_typescript(t *testing.T) {
	releasedNodes(t, typescriptCommand(t), promises.Earlier(t))
}

// releasedNodes runs today's client against the nodes of releases.
func releasedNodes(t *testing.T, command, releases []string) {
	for _, release := range releases {
		t.Run(release, func(t *testing.T) {
			binary := promises.Build(t, release, t.TempDir())
			for _, engine := range []string{"vsr", "raft"} {
				c := subject{command: command, binary: binary, engine: engine, released: true}.start(t, 3, "", nil)
				t.Run(engine+"/idempotency key", func(t *testing.T) { keyOnReleasedNodes(t, c) })
				t.Run(engine+"/crowd loses answers", func(t *testing.T) { crowdLosesAnswers(t, c) })
				t.Run(engine+"/crowd behind a proxy", func(t *testing.T) { crowdBehindProxy(t, c) })
			}
		})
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

// releasedClients runs the cases that the clients of all releases pass. So what a client learns later needs
// a case of its own.
func releasedClients(t *testing.T, driver func(t *testing.T, root string) []string, onlyNewest bool, engines ...string) {
	t.Parallel()
	cases := map[string]func(*testing.T, *cluster){
		"keys": keys, "errors": refusals, "watch": watch, "events and calls": eventsAndCalls, "lock": lock, "lost lock": lostLock,
	}
	promises.WithPackages(t, onlyNewest, func(t *testing.T, root string) {
		command, binary := driver(t, root), filepath.Join(t.TempDir(), "diarchy")
		check(t, program.Diarchy(binary))
		for _, engine := range engines {
			c := subject{command: command, binary: binary, engine: engine}.start(t, 3, "", nil)
			for _, name := range slices.Sorted(maps.Keys(cases)) {
				c.mend()
				t.Run(engine+"/"+name, func(t *testing.T) { cases[name](t, c) })
			}
		}
	})
}
