//go:build unix

package cli

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/planted"
	"github.com/diarchy/diarchy/internal/testkit/planted/served"
)

// plantedProgram writes a plugin with a machine of package planted. With "panics", it dies on "put KEY".
func plantedProgram(t *testing.T, path, machine, comment string) string {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return executable(t, path, fmt.Sprintf("%s exec '%s' # %s", strings.Join(served.Env(machine), " "), self, comment))
}

func TestDevComesBackAfterAnEdit_extended(t *testing.T) {
	onEachEngine(t, func(t *testing.T, engine string) {
		dir, group := tempHere(t), "shop-"+engine
		args := []string{"dev", "--any-ports", "--nodes", "1", "--engine", engine, "--data-dir", dir + "/my data", "--plugin", dir + "/shop"}
		session := func(want string, commands ...string) (answer string) {
			t.Helper()
			d := start(t, nil, args...)
			addr := d.await(t, `(?s)DIARCHY_ADDR=(\S+).*Ctrl-C ends it`)[1]
			if !strings.Contains(d.output(), want) {
				t.Fatalf("dev does not say %q", want)
			}
			for _, c := range commands {
				answer, _ = diarchy(t, "propose", group, c, "--addr", addr, "--timeout", eventually.Patience.String())
			}
			_ = d.cmd.Process.Signal(syscall.SIGTERM)
			d.wait(t)
			return strings.TrimSpace(answer)
		}
		executable(t, dir+"/shop", "echo a mistake >&2")
		if d := start(t, nil, args...); d.wait(t) != 1 || !strings.Contains(d.output(), "Error: a mistake") {
			t.Fatal("a plugin that cannot start has not ended dev with its words")
		}
		plantedProgram(t, dir+"/shop", "panics", "")
		session("", "put a 1", "put b")
		plantedProgram(t, dir+"/shop", "panics", "not mended")
		session("as well")
		plantedProgram(t, dir+"/shop", planted.Sound, "")
		session(group+" has executed command 2", "put c 1")
		executable(t, dir+"/shop", "echo a mistake >&2")
		if keys := session("a mistake", "keys"); keys != "a c" {
			t.Errorf("the keys are %q", keys)
		}
	})
}

func TestBringToABuildThatTheNodesDoNotHaveYet_extended(t *testing.T) {
	onEachEngine(t, func(t *testing.T, engine string) {
		dir, ctx := tempHere(t), eventually.Context(t)
		builds, err := dev.OpenBuilds(dir)
		if err != nil {
			t.Fatal(err)
		}
		add := func(machine, comment string) string {
			label, err := builds.Add("shop", plantedProgram(t, dir+"/shop", machine, comment), nil)
			if err != nil {
				t.Fatal(err)
			}
			return label
		}
		blocks := strings.Replace(ordersGroup(engine), "builtin:kv", "plugin:"+add(planted.Sound, ""), 1)
		cl, err := dev.NewCluster(dev.ClusterConfig{Binary: binary, Dir: dir, Nodes: 3, AnyPorts: true, Blocks: blocks, Builds: builds})
		if err == nil {
			defer cl.Kill()
			err = cl.Start(ctx)
		}
		if err == nil {
			_, err = cl.AwaitGroup(ctx, "orders", dev.AllRunning(3))
		}
		if err != nil {
			t.Fatal(err)
		}
		must(t, "propose", "orders", "put a 1", "--addr", cl.Nodes[0].ClientAddr())
		if _, err := cl.Bring(ctx, "orders", add(planted.Barrier, "")); !strings.Contains(fmt.Sprint(err), "nothing was changed") {
			t.Errorf("another machine: %v", err)
		}
		edited := add(planted.Sound, "edited")
		for _, want := range []string{"was upgraded to " + edited, ""} {
			if got, err := cl.Bring(ctx, "orders", edited); got != want || err != nil {
				t.Errorf("%q, %v; expected %q", got, err, want)
			}
		}
		if got := must(t, "query", "orders", "a", "--addr", cl.Nodes[0].ClientAddr()); strings.TrimSpace(got) != "1" {
			t.Errorf("the key holds %q", got)
		}
	})
}
