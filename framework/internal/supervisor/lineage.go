package supervisor

import (
	"maps"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
)

// Progress is lineage.Config.Progress.
func (sup *Supervisor) Progress() (sum uint64) {
	for _, r := range sup.All().ByID {
		if g := r.Live(); g != nil {
			s := g.EngineStatus()
			sum += uint64(s.Term) + uint64(s.Last)
		}
	}
	return sum
}

// Witnesses returns the running nodes with which this one may form a quorum, and those of the system group.
func (sup *Supervisor) Witnesses() []engine.NodeID {
	nodes := map[engine.NodeID]bool{}
	add := func(placed []engine.NodeID) {
		for _, id := range placed {
			nodes[id] = true
		}
	}
	if system := sup.cfg.Views.Get().ByID[sup.cfg.Identity.SystemID()]; system != nil {
		add(system.Placed)
	}
	for g := range sup.Groups {
		add(g.Placed)
	}
	return slices.DeleteFunc(slices.Collect(maps.Keys(nodes)), func(id engine.NodeID) bool { return id == sup.cfg.ID || sup.cfg.Gossip.Gone(id) })
}
