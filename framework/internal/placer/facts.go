package placer

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/framework/internal/resources"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// facts are what the nodes have answered about some groups and about themselves, and what this node remembers.
type facts struct {
	past
	state  *catalogue.State
	groups []plan.Group
	nodes  map[engine.NodeID]target // those that are up and may get replicas
	bytes  map[engine.UUID]int64    // -1 if that is not known
	sizes  map[engine.UUID]size
}

// Examine judges a group. A replica of another incarnation than the catalogue's does not count:
// either it or the catalogue has yet to learn of a recovery.
func Examine(s *catalogue.State, g *catalogue.Group, reports health.Reports) plan.Group {
	maps.DeleteFunc(reports, func(_ engine.NodeID, r health.Report) bool { return r.Incarnation != g.Incarnation })
	status := health.Group(s, g, reports)
	return plan.Group{State: s, Group: g, Status: &status}
}

func newFacts(s *catalogue.State, groups []*catalogue.Group, answers health.Survey, candidates []engine.NodeID, p past) *facts {
	f := &facts{past: p, state: s, nodes: map[engine.NodeID]target{}, bytes: map[engine.UUID]int64{}, sizes: map[engine.UUID]size{}}
	for _, id := range candidates {
		f.nodes[id] = targetOf(s, id, answers[id])
	}
	for _, g := range groups {
		reports := answers.On(g.ID)
		examined := Examine(s, g, reports)
		f.groups = append(f.groups, examined)
		f.bytes[g.ID], f.sizes[g.ID] = measure(examined, reports.Best())
		if m := g.Move; m != nil && m.Added {
			f.reserve(m.To, g)
		} else if c := p.running[g.ID]; c != nil && c.Copies && !slices.Contains(g.Placed, c.Move.To) { // it is not recorded yet
			f.reserve(c.Move.To, g)
		}
	}
	return f
}

func measure(g plan.Group, leader health.Report) (bytes int64, _ size) {
	switch use := health.UsageOf(g.Status); {
	case use.Counted:
		ample := resources.NeedOf(g.GroupSpec, use.Size, !leader.Durable)
		return use.Size, size{least: ample.OneCopy(), ample: ample}
	case g.System:
		encoded, _ := json.Marshal(g.State) // no field can fail
		bytes = int64(len(encoded))
	default: // the files may hold a long log and several copies, so their size rules no node out
		bytes = cmp.Or(leader.FileBytes, -1)
	}
	return bytes, size{ample: resources.NeedOf(g.GroupSpec, max(0, bytes), false)}
}

// isUnmeasured reports whether a second question may bring the size of a group that could move.
func (f *facts) isUnmeasured(g plan.Group) bool {
	return f.bytes[g.ID] < 0 && g.Move == nil && g.Durability != "memory" && health.HasLeader(g.Status)
}

// reserve counts a new replica against its node's room.
func (f *facts) reserve(id engine.NodeID, g *catalogue.Group) {
	if t, free := f.nodes[id]; free {
		need := f.sizes[g.ID]
		t.incoming = size{t.incoming.least.Plus(need.least), t.incoming.ample.Plus(need.ample)}
		f.nodes[id] = t
	}
}

// judge is for one of f.nodes.
func (f *facts) judge(id engine.NodeID, g plan.Group) verdict {
	var has *service.ReplicaStatus
	if slices.Contains(g.Placed, id) {
		has = health.Of(g.Status, id)
	}
	return judge(f.state, f.nodes[id], g.GroupSpec, f.sizes[g.ID], has)
}

func (f *facts) candidates() []engine.NodeID { return slices.Sorted(maps.Keys(f.nodes)) }
