//go:build unix

package plugins_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/lab/bench"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// BenchmarkTablePlugin measures what it costs to run a state machine in a process of its own. It
// compares groups of three replicas. In the reference group, the built-in machine runs in this
// process. In the group "a bare socket", it also exchanges each batch with another process, without
// a plugin protocol (see crossing). In the other groups, each replica starts a plugin. See
// bench.Table for the order of the rounds.
func BenchmarkTablePlugin(b *testing.B) {
	value := make([]byte, 256)
	put := func(client, i int) []byte { return kv.Put(fmt.Sprintf("key%d", (client*31+i)%10_000), value, 0) }
	for _, e := range []struct {
		name, durability string
		driver           engine.Driver
	}{{"vsr", "disk", vsrengine.Driver()}, {"vsr", "memory", vsrengine.Driver()}, {"raft", "disk", raftengine.Driver()}} {
		b.Run(e.name+"-"+e.durability, func(b *testing.B) {
			start := func(name string, machine func(*testing.B) fsm.Factory) bench.Named {
				c := bench.EnginesConfig{Driver: e.driver, Durability: e.durability}
				return bench.Named{Name: name, Start: func(b *testing.B) bench.Target {
					return bench.StartGroupOn(b, c, func(int) fsm.Factory { return machine(b) })
				}}
			}
			plugin := func(name string, s plugins.Spec, grpcOnly bool) bench.Named {
				return start(name, func(b *testing.B) fsm.Factory {
					_, f := factoryWith(b, plugins.Options{Specs: []plugins.Spec{s}, GRPCOnly: grpcOnly})
					return f
				})
			}
			t := bench.Table{
				Title:     "The cost of a plugin on " + e.name + ", " + e.durability,
				Reference: start("in-process", func(*testing.B) fsm.Factory { return fsmtest.InProcess(func() fsm.Machine { return kv.New() }) }),
				Rows: []bench.Named{
					start("a bare socket", func(b *testing.B) fsm.Factory { return fsmtest.InProcess(func() fsm.Machine { return newCrossing(b) }) }),
					plugin("plugin", role(b, "kv"), false), plugin("plugin, gRPC alone", role(b, "kv"), true),
				},
				Clients: []int{1, 64, 512},
				Command: put,
			}
			if s, ok := inPython(b); ok {
				t.Rows = append(t.Rows, plugin("plugin in Python that does nothing", s, false))
			}
			t.Run(b)
		})
	}
}

const idlePython = `#!/usr/bin/python3
import diarchy

class Idle(diarchy.Machine):
    def apply(self, command):
        return b""

    def snapshot(self):
        return b""

diarchy.serve(Idle())
`

// inPython returns a plugin in Python that does nothing. ok is false if Python's gRPC
// packages are missing.
func inPython(b *testing.B) (s plugins.Spec, ok bool) {
	if exec.Command("/usr/bin/python3", "-c", "import grpc, google.protobuf").Run() != nil {
		return s, false
	}
	dir := b.TempDir()
	s = plugins.Spec{Name: "python", Path: filepath.Join(dir, "idle.py"), AllowUnpinned: true, Files: map[string]string{}}
	files := map[string][]byte{"idle.py": []byte(idlePython)}
	for _, name := range []string{"diarchy.py", "fsm_pb2.py"} {
		text, err := os.ReadFile(filepath.Join("../examples/python-counter", name))
		if err != nil {
			b.Fatal(err)
		}
		files[name], s.Files[name] = text, ""
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o700); err != nil {
			b.Fatal(err)
		}
	}
	return s, true
}
