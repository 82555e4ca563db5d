//go:build unix

package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

// copyEngineExample copies the example's module out of the checkout, and enters it.
func (r *reader) copyEngineExample() {
	root, err := program.Root()
	r.check(err)
	r.check(os.CopyFS(r.tmp+"/module", os.DirFS(root+"/examples/engine-etcdraft")))
	r.run(fmt.Sprintf("cd module && rm -rf bin r && go mod edit -replace 'github.com/diarchy/diarchy=%s'", root), "")
	r.run("unset GOPROXY", "") // the example has a dependency of its own
}

func TestEngineExamplePage_long(t *testing.T) {
	r := newReader(t, "go")
	r.copyEngineExample()
	r.follow(readAll(t, filepath.Join(r.dir, "README.md")))
	if report := readAll(t, filepath.Join(r.dir, "r/report.json")); !strings.Contains(report, `"etcdraft"`) {
		t.Errorf("the comparison lacks the engine:\n%s", report)
	}
}

// ownMain adds an engine, the same without its optional checks, and a machine.
const ownMain = `package main

import (
	"context"

	"example.com/engine-etcdraft"
	"github.com/diarchy/diarchy/cmd/cli"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

func main() {
	cli.Main(cli.Options{
		Engines:  map[string]engine.Driver{"etcdraft": etcdraft.Driver(), "bare": {New: etcdraft.Driver().New}},
		Machines: map[string]fsm.Factory{"store": func(context.Context) (fsm.Machine, error) { return kv.New(), nil }},
	})
}
`

// TestOwnProgram_long builds a program with its own engine and machine, in a module outside the checkout.
func TestOwnProgram_long(t *testing.T) {
	r := newReader(t, "go")
	r.copyEngineExample()
	write(t, filepath.Join(r.dir, "cmd/diarchy/main.go"), ownMain)
	r.run(fmt.Sprintf("go build '%s' -o bin/diarchy ./cmd/diarchy && PATH=$PWD/bin:$PATH", program.Flags), "")
	own, group := filepath.Join(r.dir, "bin/diarchy"), strings.Replace(ordersGroup("raft"), "builtin:kv", "builtin:store", 1)
	start := func(t *testing.T, blocks string) *dev.Cluster {
		cl := newAgents(t, dev.ClusterConfig{Binary: own, Dir: tempHere(t), Nodes: 3, Blocks: steady + blocks, OwnTimeouts: true, AnyPorts: true})
		r.t = t
		r.check(cl.Start(eventually.Context(t)))
		r.run("DIARCHY_ADDR="+cl.Nodes[0].ClientAddr(), "")
		return cl
	}

	t.Run("its commands know the engines and machines", func(t *testing.T) {
		r.t = t
		r.run("diarchy group create --help", "…bare, etcdraft, raft, vsr…\n…builtin:kv, builtin:store or plugin:NAME…")
		r.run("diarchy __complete group engine orders ''", "bare\netcdraft\nraft\nvsr")
		r.run("diarchy compare --engines bare --machine builtin:store --clients 2 --duration 200ms --repeat 1", "")
		r.run("command diarchy dev --check --engine etcdraft --any-ports", "") // the reader would not wait for "diarchy dev"
	})

	t.Run("a group moves through three engines, is backed up and restored", func(t *testing.T) {
		cl := start(t, group)
		settled(t, cl)
		g := clientOf(t, cl).Group("orders")
		l := startLoad(t, g)
		l.more(t, 100)
		r.run("diarchy group engine orders etcdraft && diarchy group list", "orders …etcdraft …builtin:store…")
		l.more(t, 100)
		r.run("diarchy backup save on-etcdraft.backup", "")
		r.run("diarchy journal inspect --group orders "+cl.Nodes[0].DataDir, "Error: no journal of a group \"orders\"…")
		r.run("diarchy group engine orders vsr && diarchy group list", "orders …vsr …builtin:store…")
		l.more(t, 100)
		l.verify(t, g)
		sameState(t, cl)
		r.run("diarchy backup save on-vsr.backup", "")
		r.run("diarchy group export orders orders.export && diarchy plugin replay orders.export builtin:store", "")
		cl.Kill()

		cl = start(t, "")
		r.run("diarchy backup restore on-vsr.backup && diarchy group list", "orders …vsr …builtin:store…")
		l.verify(t, clientOf(t, cl).Group("orders"))
		r.run("diarchy group destroy orders --confirm orders", "")
		r.run("diarchy backup restore on-etcdraft.backup && diarchy group list", "orders …etcdraft …builtin:store…")
		r.run("diarchy kv get w0/000000 --group orders", "w0/000000")
	})
}
