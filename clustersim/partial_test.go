package clustersim

import (
	"bytes"
	"context"
	"math/rand/v2"
	"path"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/hunt"
	"github.com/diarchy/diarchy/clustersim/internal/partial"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/run"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	restricted "github.com/diarchy/diarchy/internal/testkit/partial"
	"github.com/diarchy/diarchy/raftengine"
)

// partialEngine ends the run's process if it is asked for what it lacks.
func partialEngine(lacks engine.Features) Engine {
	e := Engine{Name: "partial", Driver: restricted.Driver(raftengine.Driver(), lacks, func(err error) { panic(err) }), Options: raftOptions}
	if lacks.UntrimmedLog {
		e.Options = func(*rand.Rand) map[string]string { return restricted.KeepLog() }
	}
	return e
}

func TestPartialEngine_long(t *testing.T) {
	skipUnderRace(t)
	Test(t, partialEngine(restricted.All))
}

// Groups switch to the partial engine and back, between moves.
func TestPartialEngineBesideAWholeOne_long(t *testing.T) {
	skipUnderRace(t)
	Test(t, partialEngine(restricted.All), Shipped()[1])
}

func TestStepsThatAPartialEngineLacksExist(t *testing.T) {
	for _, r := range partial.DeclaredBy(partialEngine(restricted.All).Driver) {
		for _, name := range r.Without {
			if !slices.ContainsFunc(run.Kinds(), func(k plan.Kind) bool { return k.Name == name }) {
				t.Errorf("%s: no kind of step is called %q", r.Field, name)
			}
		}
	}
}

// The planted fault lets the nodes run a whole engine, which the simulator takes for a partial one.
func TestUnrefusedCommandIsFound_extended(t *testing.T) {
	skipUnderRace(t)
	e := partialEngine(engine.Features{NoTransfer: true})
	declare := func(name string, f engine.Features) world.Kind {
		return world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			d := w.Drivers["partial"]
			d.New, d.Features = raftengine.New, f
			w.Drivers["partial"] = d
		}}
	}
	whole, mistaken := declare("a whole engine", raftengine.Driver().Features), declare("taken for a partial one", e.Driver.Features)
	steps := []plan.Step{{Kind: whole.Name, At: plan.BeforeStart}, {Kind: mistaken.Name}}
	for i := range 8 {
		steps = append(steps, plan.Step{Kind: partial.AskKind, At: time.Duration(i+1) * 300 * time.Millisecond, For: 2 * time.Second, Seed: uint64(i)})
	}
	hunt.Expect(t, simulator([]Engine{e}, whole, mistaken), smallPlan("partial", steps...), partial.Refused)
}

// The planted fault takes a replica back to the moment of its creation, and nothing else on its node.
func TestSecondFoundingIsFound_extended(t *testing.T) {
	skipUnderRace(t)
	forget := world.Kind{Kind: plan.Kind{Name: "a replica forgets that it has run"}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		c := w.Computers[0]
		defer c.Hold()()
		c.Stop()
		fsys, groups := c.Disk.FS(), path.Join(world.DataDir, "groups")
		all, _ := fsys.List(groups)
		for _, g := range all {
			file := path.Join(groups, g.Name(), "group.json")
			if record := fsys.Bytes(file); bytes.Contains(record, []byte(`"partial"`)) {
				record = regexp.MustCompile(`.*"crc32.*\n`).ReplaceAll(record, nil)
				fsys.Put(file, bytes.Replace(record, []byte(`"started"`), []byte(`"ignored"`), 1))
				_ = fsys.RemoveAll(path.Join(groups, g.Name(), "replica"))
			}
		}
	}}
	steps := []plan.Step{{Kind: partial.WatchKind, At: plan.BeforeStart}, {Kind: forget.Name, At: time.Second}}
	hunt.Expect(t, simulator([]Engine{partialEngine(restricted.All)}, forget), smallPlan("partial", steps...), partial.FoundsOnce)
}
