//go:build unix

package pluginsuite

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
	"github.com/diarchy/diarchy/internal/testkit/promises"
	"github.com/diarchy/diarchy/sdks/typescript"
)

func TestNewestReleasedPlugin_python(t *testing.T) {
	inPython.releasedQueues(t, packReleasedPython, true, "vsr")
}

func TestNewestReleasedPlugin_typescript(t *testing.T) {
	inTypeScript.releasedQueues(t, packReleasedTypeScript, true, "vsr")
}

func TestAllReleasedPlugins_long_python(t *testing.T) {
	inPython.releasedQueues(t, packReleasedPython, false, "vsr", "raft")
}

func TestAllReleasedPlugins_long_typescript(t *testing.T) {
	inTypeScript.releasedQueues(t, packReleasedTypeScript, false, "vsr", "raft")
}

// A packer writes the program of a project with the package of the release in the directory "root".
type packer func(t *testing.T, root, project, to string)

func packReleasedPython(t *testing.T, root, project, to string) {
	app := filepath.Join(root, "sdks/python/src")
	run(t, ".", "cp", filepath.Join(project, "machine.py"), app)
	run(t, app, "cp", "../launcher.py", "__main__.py")
	run(t, ".", findPython(t), "-m", "zipapp", app, "--python", findPython(t), "--output", to)
}

// The released package gets today's versions of the packages that it needs.
func packReleasedTypeScript(t *testing.T, root, project, to string) {
	project = typeScriptProject(t, project)
	check(t, os.RemoveAll(filepath.Join(project, "diarchy/src")))
	check(t, os.CopyFS(filepath.Join(project, "diarchy/src"), os.DirFS(filepath.Join(root, "sdks/typescript/src"))))
	packed, err := typescript.Pack(t.Context(), project, findNode(t))
	check(t, err)
	check(t, os.WriteFile(to, packed, 0o700))
}

// releasedQueues runs the queue of a release in today's node, as it was built then. The same source,
// built with today's package, must work too, and go on from the state that the first has saved.
func (l language) releasedQueues(t *testing.T, pack packer, onlyNewest bool, engines ...string) {
	t.Parallel()
	promises.WithPackages(t, onlyNewest, func(t *testing.T, root string) {
		project := filepath.Join(root, "examples", filepath.Base(l.queue))
		programs := map[string]string{"then": filepath.Join(t.TempDir(), "plugin"), "now": l.packed(t, project)}
		pack(t, root, project, programs["then"])
		for _, engine := range engines {
			t.Run(engine, func(t *testing.T) {
				c := nodeWith(t, engine, programs)
				var backup bytes.Buffer
				buryJob(t, c.Group("then"), 1)
				_, err := c.Group("then").SaveSnapshot(eventually.Context(t), &backup)
				check(t, err)
				for name := range programs {
					_, err := c.Group(name).Restore(eventually.Context(t), bytes.NewReader(backup.Bytes()), client.RestoreOptions{FromGroup: "then"})
					check(t, err)
					buryJob(t, c.Group(name), 2)
				}
			})
		}
	})
}

// nodeWith starts a node that has a group for each plugin, with the same name.
func nodeWith(t *testing.T, engine string, programs map[string]string) *client.Client {
	binary, blocks := filepath.Join(t.TempDir(), "diarchy"), ""
	check(t, program.Diarchy(binary))
	for name, path := range programs {
		sum, err := filehash.SHA256(path)
		check(t, err)
		blocks += fmt.Sprintf("plugin %q {\n path = %q\n sha256 = %q\n}\n", name, path, sum)
		blocks += fmt.Sprintf("group %q {\n engine = %q\n machine = %q\n replicas = 1\n}\n", name, engine, "plugin:"+name)
	}
	nodes, err := dev.NewCluster(dev.ClusterConfig{Binary: binary, Dir: shortDir(t), Nodes: 1, Blocks: blocks, AnyPorts: true})
	check(t, err)
	t.Cleanup(nodes.Kill)
	check(t, nodes.Start(eventually.Context(t)))
	c, err := client.New(client.Config{Addresses: []string{nodes.Nodes[0].ClientAddr()}})
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// buryJob takes a job through a later answer, a timer and an event. The queue must then have so many dead letters.
func buryJob(t *testing.T, g *client.Group, dead int) {
	t.Helper()
	ctx := eventually.Context(t)
	awaitStatus := func(part string) {
		eventually.True(t, "the status has "+part, func() bool {
			a, err := g.Query(ctx, nil, client.ReadOptions{})
			return err == nil && strings.Contains(string(a.Value), part)
		})
	}
	taken := make(chan string, 1)
	go func() {
		r, err := g.Propose(ctx, []byte(`{"take":{}}`))
		taken <- fmt.Sprint(string(r.Value), err)
	}()
	awaitStatus(`"waiting":1`)
	before, err := g.EventPosition(ctx, "dead")
	check(t, err)
	_, err = g.Propose(ctx, []byte(`{"put":{"body":"brief","timeout_ms":1,"tries":1}}`))
	check(t, err)
	if job := <-taken; !strings.Contains(job, `"body":"brief"`) {
		t.Fatalf("the worker got %s", job)
	}
	for event, err := range g.Events(ctx, "dead", client.EventOptions{After: before}) {
		if check(t, err); strings.Contains(string(event.Data), "timed out") {
			break
		}
	}
	awaitStatus(fmt.Sprintf(`"dead":%d`, dead))
}
