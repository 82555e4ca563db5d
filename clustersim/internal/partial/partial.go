// Package partial fits the simulator to an engine that declares in engine.Features what it cannot do. It leaves out the steps
// that need that, and checks that the cluster refuses it.
package partial

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
)

// The names of the checks.
const (
	OnlyVoters = "a group with fixed members has only voters"
	FoundsOnce = "a member founds an era only once"
	Refused    = "a command that needs what the engine lacks is refused"
)

// The kinds of steps, and their counter.
const (
	WatchKind = "watch partial engines"
	AskKind   = "ask for what an engine lacks"
	Refusal   = "a command is refused for a partial engine"
)

// A Restriction is a field of engine.Features, with the kinds of steps that cannot end well if an engine declares it.
type Restriction struct {
	Field      string
	isDeclared func(engine.Features) bool
	Without    []string
}

var restrictions = []Restriction{
	{"FixedMembers", engine.Features.HasFixedMembers, []string{
		// These need a recovery or learners.
		"lost quorum", "lost quorum that returns", "lost quorum whose names are reused", "lost quorum after a switch", operator.SiteKind,
		// This needs a learner that shows whether its node is fit, before the old replica goes.
		operator.UnfitKind,
	}},
	{"UntrimmedLog", func(f engine.Features) bool { return f.UntrimmedLog }, []string{
		"outgrown disk", operator.OneCopyKind,
	}},
	{"NoTransfer", lacksTransfer, []string{
		operator.NarrowKind, operator.FlappingKind, "commands throw while the leader leaves",
		operator.MixedBuildKind, operator.RotKind,
	}},
}

func lacksTransfer(f engine.Features) bool { return f.NoTransfer }

// DeclaredBy returns the restrictions of an engine.
func DeclaredBy(d engine.Driver) []Restriction {
	return slices.DeleteFunc(slices.Clone(restrictions), func(r Restriction) bool { return !r.isDeclared(d.Features) })
}

// Kinds returns the steps of a run with a partial engine.
func Kinds() []world.Kind {
	return []world.Kind{
		{Kind: plan.Kind{Name: WatchKind, OneIn: 1, Most: 1, Early: true}, Do: watch},
		{Kind: plan.Kind{Name: AskKind, OneIn: 1, Most: 5, Shortest: time.Second, Longest: 10 * time.Second}, Do: ask},
	}
}

// watch checks how engines with fixed members are started. It does not wrap them, which would hide their optional interfaces.
func watch(_ context.Context, w *world.World, _ *rand.Rand) {
	type replica struct {
		node engine.NodeID
		era  engine.GroupIdentity
	}
	var started sync.Map
	for name, d := range w.Drivers {
		if !d.Features.HasFixedMembers() {
			continue
		}
		open := d.New
		d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			if slices.ContainsFunc(c.Bootstrap, func(m engine.Member) bool { return m.Suffrage != engine.Voter }) {
				w.Fail(OnlyVoters, "%s is founded on %s with a learner: %v", c.Group.Name, name, c.Bootstrap)
			}
			fsys, dir := c.Storage()
			files, _ := fsys.List(dir)
			e, err := open(ctx, c)
			if err != nil || c.Durability == "memory" {
				return e, err
			}
			_, hasRun := started.LoadOrStore(replica{c.Self, c.Group}, true)
			if hasRun && len(files) == 0 && c.Bootstrap != nil {
				w.Fail(FoundsOnce, "node %s has founded %s again, and may have voted there before", c.Self, c.Dir)
			}
			return e, nil
		}
		w.Drivers[name] = d
	}
}

// ask gives a command that some partial engine cannot carry out.
func ask(ctx context.Context, w *world.World, r *rand.Rand) {
	group, node := plan.OneOf(r, w.Plan.Setup.Groups...).Name, plan.OneOf(r, w.Computers...).Name
	cl := w.NewClient("operator", client.Config{}, plan.OneOf(r, w.Computers[:w.Plan.Setup.Nodes]...))
	defer cl.Close()
	g := cl.Group(group)
	c := plan.OneOf(r,
		command{"add-learner", engine.Features.HasFixedMembers, func() error {
			return g.ChangeMembership(ctx, pb.ChangeOp_CHANGE_OP_ADD_LEARNER, node, 0, false)
		}},
		command{"demote", engine.Features.HasFixedMembers, func() error { return g.ChangeMembership(ctx, pb.ChangeOp_CHANGE_OP_DEMOTE, node, 0, true) }},
		command{"transfer", lacksTransfer, func() error { return g.Transfer(ctx, "") }},
		command{"place-leader", lacksTransfer, func() error { return g.PlaceLeader(ctx, node, "") }},
	)
	// The group may switch at any time, and a status may be old. So only what no engine can do must be refused.
	if !slices.ContainsFunc(w.Engines, func(e plan.Engine) bool { return !c.isBeyond(w.Drivers[e.Name].Features) }) {
		err := c.do()
		w.Say("operator", "diarchy group %s %s %s: %v", c.verb, group, node, err)
		if err == nil {
			w.Fail(Refused, "'diarchy group %s' has succeeded for %s", c.verb, group)
		} else if client.CodeOf(err) == pb.CodeUnsupported {
			w.Count(Refusal)
		}
	}
}

type command struct {
	verb     string
	isBeyond func(engine.Features) bool
	do       func() error
}
