// Package clustersim runs whole clusters in simulated time: the nodes as they are shipped, on
// computers whose disks, links and clocks fail, with clients and an operator. It checks that
// Diarchy keeps its promises, on its own engines or on yours:
//
//	func TestSimulated(t *testing.T) {
//		clustersim.Test(t, clustersim.Engine{Name: "mine", Driver: mine.Driver()})
//	}
//
// Audience: authors of engines, and those who work on Diarchy.
//
// docs/internals/simulation.md says what is simulated, and how to read a failure.
package clustersim

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/clustersim/internal/hunt"
	"github.com/diarchy/diarchy/clustersim/internal/partial"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/run"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

// Test runs simulated clusters whose groups use the given engines, and fails t if a check fails.
// A failure leaves a file that explains it. By default Test makes four runs of a few seconds
// each. The environment variable CLUSTERSIM asks for others, as in CLUSTERSIM=time=5m;
// CLUSTERSIM=help lists its options.
//
// Each run has a process of its own. For that, Test builds the tests of the calling package once
// more with the go command, with -trimpath, and without cgo and the race detector. The process runs
// the calling test function up to this call, so what comes before it must be quick and the same each time.
//
// A run replays exactly, because that build has an overlay of Go's runtime which takes all chance from
// the seed. The first such build takes a few minutes. If the overlay does not fit the installed Go,
// Test logs a warning and uses the unchanged runtime, as it does with CLUSTERSIM=exact=off.
func Test(t *testing.T, engines ...Engine) {
	t.Helper()
	if len(engines) == 0 {
		t.Fatal("clustersim.Test needs an engine: give your own, or clustersim.Shipped()...")
	}
	names := map[string]bool{}
	for _, e := range engines {
		if e.Name == "" || e.Driver.New == nil || names[e.Name] {
			t.Fatalf("engine %q: each engine needs a Name of its own and a Driver", e.Name)
		}
		names[e.Name] = true
		for _, kind := range e.Without {
			if !slices.ContainsFunc(run.Kinds(), func(k plan.Kind) bool { return k.Name == kind }) {
				t.Fatalf("engine %q: no kind of step is called %q", e.Name, kind)
			}
		}
		for _, r := range partial.DeclaredBy(e.Driver) {
			t.Logf("engine %s declares Features.%s, so no run has these steps: %s", e.Name, r.Field, strings.Join(r.Without, "; "))
		}
	}
	hunt.Test(t, simulator(engines))
}

// simulator puts the parts together. Only tests plant faults.
func simulator(engines []Engine, planted ...world.Kind) hunt.Simulator {
	drivers, drawn := split(engines)
	counters := run.Counters()
	if slices.ContainsFunc(drawn, func(e plan.Engine) bool { return e.Partial }) {
		planted, counters = append(partial.Kinds(), planted...), slices.Concat(counters, []string{partial.Refusal}, world.PartialCounters())
	}
	kinds := slices.DeleteFunc(run.Kinds(planted...), func(k plan.Kind) bool {
		return slices.ContainsFunc(engines, func(e Engine) bool { return excludes(e, k.Name) })
	})
	return hunt.Simulator{
		Engines: drawn, Kinds: kinds, Counters: counters,
		Run: func(p plan.Plan, out io.Writer) { run.Run(p, drivers, drawn, out, planted...) },
	}
}
