package bench_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/lab/bench"
	"github.com/diarchy/diarchy/internal/testkit/program"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// costs are the targets of BenchmarkCost. They have two replicas, so that every batch waits for both. A
// third replica would handle several batches together whenever it is late, so the counts would depend on
// the speed of the disk.
var costs = map[string]func(b *testing.B) bench.Batcher{
	"engine-vsr": func(b *testing.B) bench.Batcher { return bench.StartEngines(b, pairOn(vsrengine.Driver())) },
	"group-vsr": func(b *testing.B) bench.Batcher {
		return bench.StartGroupOn(b, pairOn(vsrengine.Driver()), bench.MapMachine)
	},
	"group-raft": func(b *testing.B) bench.Batcher {
		return bench.StartGroupOn(b, pairOn(raftengine.Driver()), bench.MapMachine)
	},
}

func pairOn(driver engine.Driver) bench.EnginesConfig {
	return bench.EnginesConfig{Driver: driver, Replicas: 2}
}

// costBatches is how many batches BenchmarkCost executes, one after the other.
const costBatches = 1000

// BenchmarkCost counts the memory allocations for each command. They do not depend on the speed of
// the computer. TestCosts_alone compares the counts with the recorded ones.
func BenchmarkCost(b *testing.B) {
	for name, start := range costs {
		for _, size := range []int{1, 64} {
			b.Run(fmt.Sprintf("%s/%d", name, size), func(b *testing.B) { countCost(b, start(b), size) })
		}
	}
}

func countCost(b *testing.B, t bench.Batcher, size int) {
	command := bench.Commands(bench.CommandBytes)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for i := range costBatches * b.N {
		all := make([][]byte, size)
		for k := range all {
			all[k] = command(k, i)
		}
		if err := t.ApplyAll(all); err != nil {
			b.Fatal(err)
		}
	}
	runtime.ReadMemStats(&after)
	commands := float64(costBatches * b.N * size)
	b.ReportMetric(float64(after.Mallocs-before.Mallocs)/commands, "allocs/command")
	b.ReportMetric(float64(after.TotalAlloc-before.TotalAlloc)/commands, "B/command")
}

// allowedGrowth limits the ratio of a count to the recorded count.
const allowedGrowth = 1.1

// TestCosts_alone fails if a command needs a tenth more memory allocations, or executes a tenth more
// statements of this repository, than testdata/costs.txt says. It counts statements, because many
// virtual machines cannot count the processor's instructions. RECORD_COSTS=1 writes the file anew.
func TestCosts_alone(t *testing.T) {
	if err := program.NoteSources(); err != nil {
		t.Fatal(err)
	}
	exe := filepath.Join(t.TempDir(), "bench.test")
	if out, err := exec.Command("go", "test", "-c", "-covermode=atomic", "-coverpkg=github.com/diarchy/diarchy/...", "-o", exe, ".").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	const file = "testdata/costs.txt"
	record := os.Getenv("RECORD_COSTS") != ""
	var all strings.Builder
	for _, c := range recordedCosts(t, file) {
		now := measureCost(t, exe, c)
		for range 2 { // background work on a busy computer also counts, so the lowest of three counts decides
			if !record && !now.exceeds(c) {
				break
			}
			now = now.lowest(measureCost(t, exe, c))
		}
		if !record && now.exceeds(c) {
			t.Errorf("%s: a command now costs %.1f allocations and %.0f statements, instead of %.1f and %.0f", c.name, now.allocs, now.statements, c.allocs, c.statements)
		}
		fmt.Fprintf(&all, "%s %.2f %.0f\n", c.name, now.allocs, now.statements)
	}
	t.Logf("allocations and statements for each command:\n%s", &all)
	if record {
		if err := os.WriteFile(file, []byte(all.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// commandCost is what one command costs, for one target and one number of commands in a batch.
type commandCost struct {
	name               string
	allocs, statements float64
}

func (c commandCost) exceeds(limit commandCost) bool {
	return c.allocs > limit.allocs*allowedGrowth || c.statements > limit.statements*allowedGrowth
}

func (c commandCost) lowest(o commandCost) commandCost {
	return commandCost{c.name, min(c.allocs, o.allocs), min(c.statements, o.statements)}
}

func recordedCosts(t *testing.T, file string) (all []commandCost) {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(data)) {
		var c commandCost
		if _, err := fmt.Sscan(line, &c.name, &c.allocs, &c.statements); err != nil {
			t.Fatalf("%s: %q: %v", file, line, err)
		}
		all = append(all, c)
	}
	if len(all) != 2*len(costs) {
		t.Fatalf("%s has %d lines for %d targets", file, len(all), len(costs))
	}
	return all
}

// measureCost runs a part of BenchmarkCost in a process that counts the statements.
func measureCost(t *testing.T, exe string, c commandCost) commandCost {
	t.Helper()
	target, size, _ := strings.Cut(c.name, "/")
	batch, err := strconv.Atoi(size)
	if err != nil {
		t.Fatalf("%s: %v", c.name, err)
	}
	profile := filepath.Join(t.TempDir(), "profile")
	out, err := exec.Command(exe, "-test.run=^$", fmt.Sprintf("-test.bench=^BenchmarkCost$/^%s$/^%s$", target, size),
		"-test.benchtime=1x", "-test.coverprofile="+profile).CombinedOutput()
	found := regexp.MustCompile(`([0-9.]+) allocs/command`).FindSubmatch(out)
	if err != nil || found == nil {
		t.Fatalf("%s: %v\n%s", c.name, err, out)
	}
	now := commandCost{name: c.name, statements: statementsIn(t, profile) / float64(costBatches*batch)}
	if now.allocs, err = strconv.ParseFloat(string(found[1]), 64); err != nil {
		t.Fatal(err)
	}
	return now
}

// statementsIn returns how many statements a process has executed. Each line of its profile has
// a block of the source, the number of statements in it, and how often it was executed.
func statementsIn(t *testing.T, profile string) (all float64) {
	t.Helper()
	data, err := os.ReadFile(profile)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(data)) {
		var block string
		var statements, times float64
		if n, _ := fmt.Sscan(line, &block, &statements, &times); n == 3 {
			all += statements * times
		}
	}
	return all
}
