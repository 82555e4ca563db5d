package clustersim

import (
	"math/rand/v2"
	"slices"

	"github.com/diarchy/diarchy/clustersim/internal/partial"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// Engine is an engine that the simulated groups use.
type Engine struct {
	Name string
	// Driver must keep its files on engine.Config.Storage, and reach other nodes through
	// engine.Config.Streams.
	Driver engine.Driver
	// Options draws the options of a group. Small limits make rare paths common. It may be nil.
	Options func(*rand.Rand) map[string]string
	// Without names the kinds of steps that the engine is not made for, as a failure's file lists them. No run
	// of the test has them. Those that need what Driver.Features says the engine lacks are left out anyway.
	Without []string
}

// excludes reports whether no run may have a kind of step.
func excludes(e Engine, kind string) bool {
	needs := func(r partial.Restriction) bool { return slices.Contains(r.Without, kind) }
	return slices.Contains(e.Without, kind) || slices.ContainsFunc(partial.DeclaredBy(e.Driver), needs)
}

// Shipped returns the engines of the program diarchy.
func Shipped() []Engine {
	return []Engine{{Name: "raft", Driver: raftengine.Driver(), Options: raftOptions}, {Name: "vsr", Driver: vsrengine.Driver(), Options: vsrOptions}}
}

func raftOptions(r *rand.Rand) map[string]string {
	options := map[string]string{"trailing_logs": plan.OneOf(r, "0", "1", "1", "5", "5", "20", "100", "10240")}
	if variant := plan.OneOf(r, "", "", "", "packed", "stock"); variant != "" {
		options[variant] = "true" // on a simulated disk, stock keeps its log in the journal
	} else if r.IntN(3) == 0 {
		options["packed"] = "false"
	}
	return options
}

func vsrOptions(r *rand.Rand) map[string]string {
	options := map[string]string{}
	if pipeline := plan.OneOf(r, "", "", "1", "2", "4", "8"); pipeline != "" {
		options["pipeline"] = pipeline
	}
	if r.IntN(2) == 0 {
		options["segment_bytes"], options["snapshot_rate"] = "1048576", "1048576" // the least that they may be
	}
	return options
}

// split returns the engines as the nodes and the plans need them. The system group runs on raft.
func split(engines []Engine) (map[string]engine.Driver, []plan.Engine) {
	drivers := map[string]engine.Driver{"raft": raftengine.Driver()}
	var drawn []plan.Engine
	for _, e := range engines {
		drivers[e.Name] = e.Driver
		drawn = append(drawn, plan.Engine{Name: e.Name, Options: e.Options, Partial: len(partial.DeclaredBy(e.Driver)) > 0})
	}
	return drivers, drawn
}
