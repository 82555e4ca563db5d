package pluginsuite

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/system/memlimit"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// A hoarder's command is a number of MiB. It fills that much memory as fast as it can, and keeps it.
var hoarders = map[string]func(testing.TB) string{
	"go": func(t testing.TB) string {
		path := filepath.Join(t.TempDir(), "plugin")
		run(t, ".", "go", "build", "-o", path, "./testdata/hoarder")
		return path
	},
	"python": func(t testing.TB) string {
		return inPython.fromSource(t, `
import dataclasses
from diarchy.plugin import Machine, serve

kept = []

@dataclasses.dataclass
class Hoarder(Machine):
    name = "hoarder"

    def on_command(self, data):
        kept.append(b"x" * (int(data) << 20))

serve(Hoarder)
`)
	},
	"typescript": func(t testing.TB) string {
		return inTypeScript.fromSource(t, `
import { Machine } from "diarchy/plugin";
const kept = [];
export default class extends Machine {
  name = "hoarder";
  onCommand(data) {
    kept.push(Buffer.alloc(Number(data.toString()) * 2 ** 20, 1));
  }
}`)
	},
}

func hoard(t testing.TB, m fsm.Machine, index uint64, mebibytes int64) error {
	e := fsm.Entry{Index: index, Time: 1, Data: strconv.AppendInt(nil, mebibytes, 10)}
	return m.Apply(t.Context(), fsm.Batch{Time: 1, Entries: []fsm.Entry{e}}, make([]fsm.Result, 1))
}

// enterContainer moves the test's process into a control group with a limit, so the test must not be parallel. The result
// returns the group's record of what the kernel has killed.
func enterContainer(t testing.TB, limit string) (kernelKills func() string) {
	read := func(path string) []byte {
		b, err := os.ReadFile(path)
		check(t, err)
		return b
	}
	own, v1 := memlimit.OwnGroup(read("/proc/self/cgroup"), read("/proc/self/mountinfo"))
	dir := filepath.Join(own, "diarchy-test-"+strconv.Itoa(os.Getpid()))
	if own == "" || !v1 || os.Mkdir(dir, 0o755) != nil {
		t.Skip("needs root and cgroup v1")
	}
	t.Cleanup(func() { check(t, errors.Join(os.WriteFile(own+"/cgroup.procs", []byte("0"), 0), os.Remove(dir))) })
	check(t, os.WriteFile(dir+"/memory.limit_in_bytes", []byte(limit), 0))
	_ = os.WriteFile(dir+"/memory.memsw.limit_in_bytes", []byte(limit), 0) // missing without swap accounting
	check(t, os.WriteFile(dir+"/cgroup.procs", []byte("0"), 0))
	return func() string { return string(read(dir + "/memory.oom_control")) }
}

// The plugin grows in small steps. BenchmarkGreedyCommand has the race with the kernel.
func TestGrowingPluginIsKilled_long_python_typescript(t *testing.T) {
	for name, build := range hoarders {
		t.Run(name, func(t *testing.T) {
			program := build(t)
			enterContainer(t, "1G")
			f, headroom := factory(t, program), memlimit.HeadroomGauge()
			large, _ := open(t, f)
			growing, opened := open(t, f)
			check(t, hoard(t, large, 1, 520))
			index := uint64(0)
			growUntil := func(free int64) (err error) {
				for err == nil && headroom().Free > free {
					index++
					err = hoard(t, growing, index, 1)
				}
				return err
			}
			check(t, growUntil(70<<20)) // a state may use half of the node's reserve
			if growUntil(24<<20) == nil {
				eventually.NoError(t, "the growing plugin ends", func() error {
					select {
					case <-opened.Lost:
						return nil
					default:
						return errors.New("it runs")
					}
				})
			}
			if err := hoard(t, growing, index+1, 0); !errors.Is(err, fsm.ErrLost) || !errors.Is(err, portion.ErrOutOfMemory) {
				t.Errorf("the growing plugin: %v", err)
			}
			check(t, hoard(t, large, 2, 1))
		})
	}
}

// BenchmarkGreedyCommand counts how often the kernel kills a plugin before its host does.
func BenchmarkGreedyCommand(b *testing.B) {
	for name, build := range hoarders {
		b.Run(name, func(b *testing.B) {
			program := build(b)
			kernelKills := enterContainer(b, "1G")
			f := factory(b, program)
			bystander, _ := open(b, f)
			check(b, hoard(b, bystander, 1, 300))
			kernelFirst := 0
			for b.Loop() {
				before := kernelKills()
				m, _ := open(b, f)
				if hoard(b, m, 1, 1500) == nil {
					b.Fatal("the command fits")
				}
				_ = m.Close()
				if kernelKills() != before {
					kernelFirst++
				}
			}
			check(b, hoard(b, bystander, 2, 0))
			b.ReportMetric(float64(kernelFirst), "kernel-first")
		})
	}
}
