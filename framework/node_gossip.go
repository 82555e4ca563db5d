package framework

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// gossip is the part of a node that knows what gossip says about the other nodes. A node may run
// without gossip: it then knows no members, and counts no node as gone.
type gossip struct {
	cfg    *NodeConfig
	absent atomic.Pointer[map[engine.NodeID]bool] // the nodes that have failed or left; never modified
}

func newGossip(cfg *NodeConfig) *gossip {
	g := &gossip{cfg: cfg}
	g.absent.Store(&map[engine.NodeID]bool{})
	return g
}

func (g *gossip) members() []service.NodeInfo {
	if g.cfg.Members == nil {
		return nil
	}
	return g.cfg.Members()
}

func (g *gossip) strangers() []engine.NodeID {
	if g.cfg.Strangers == nil {
		return nil
	}
	return g.cfg.Strangers()
}

func (g *gossip) changed() <-chan struct{} {
	if g.cfg.MembersChanged == nil {
		return nil
	}
	return g.cfg.MembersChanged()
}

// gone implements engine.Config.Gone: it reports whether gossip counts the node as failed
// or as having left. Engines call it often, so follow keeps the answers ready.
func (g *gossip) gone(id engine.NodeID) bool { return (*g.absent.Load())[id] }

// follow keeps the result of gone up to date. It has a goroutine of its own,
// because the other loops may wait for calls to other nodes, and engines must hear of a
// failure at once.
func (g *gossip) follow(ctx context.Context) {
	for {
		changed := g.changed()
		absent := map[engine.NodeID]bool{}
		for _, m := range g.members() {
			if m.Status == "failed" || m.Status == "left" {
				absent[m.ID] = true
			}
		}
		g.absent.Store(&absent)
		if changed == nil {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// presentFirst returns the ids of the other nodes. Those that gossip counts as gone come
// last.
func (g *gossip) presentFirst(ids []engine.NodeID) []engine.NodeID {
	var here, gone []engine.NodeID
	for _, id := range ids {
		switch {
		case id == g.cfg.ID:
		case g.gone(id):
			gone = append(gone, id)
		default:
			here = append(here, id)
		}
	}
	return append(here, gone...)
}

// levelOfFounders returns the highest feature level at which all founders of a new
// cluster can work. Gossip tells what each of them supports.
func (g *gossip) levelOfFounders(nodes []engine.NodeID) int {
	if g.cfg.Members == nil {
		return level.Max
	}
	can := map[engine.NodeID]int{g.cfg.ID: level.Max}
	for _, m := range g.members() {
		if m.ID != g.cfg.ID {
			can[m.ID] = m.Level
		}
	}
	lowest := level.Max
	for _, id := range nodes {
		lowest = min(lowest, max(1, can[id]))
	}
	return lowest
}

// roster is what the catalogue and gossip say about the cluster's nodes at one moment.
type roster struct {
	view      *catalogueView
	members   []service.NodeInfo
	hasGossip bool
	self      engine.NodeID
	version   string // this node's release
}

func (g *gossip) roster(v *catalogueView) roster {
	return roster{view: v, members: g.members(), hasGossip: g.cfg.Members != nil, self: g.cfg.ID, version: g.cfg.Version}
}

// selfAnd returns this node, and the members that have one of the given states.
func (r roster) selfAnd(states ...string) map[engine.NodeID]bool {
	ids := map[engine.NodeID]bool{r.self: true}
	for _, m := range r.members {
		if slices.Contains(states, m.Status) {
			ids[m.ID] = true
		}
	}
	return ids
}

// isJoining reports whether a live node has this name or id but is not in the catalogue
// yet.
func (r roster) isJoining(name string) bool {
	return slices.ContainsFunc(r.members, func(m service.NodeInfo) bool {
		return m.Status == "alive" && (m.Name == name || string(m.ID) == name) && r.view.nodes[m.ID] == nil && !r.view.state.HasDeparted(m.ID)
	})
}

// hasLeft reports whether gossip remembers that a node has left.
func (r roster) hasLeft(name string) bool {
	return slices.ContainsFunc(r.members, func(m service.NodeInfo) bool {
		return m.Status == "left" && (m.Name == name || string(m.ID) == name)
	})
}

// isUpgrading reports whether the nodes that are alive run different releases.
func (r roster) isUpgrading() bool {
	return slices.ContainsFunc(r.members, func(m service.NodeInfo) bool { return m.Status == "alive" && m.Version != r.version })
}

// unseen lists the cluster's nodes that this node's gossip does not count as alive; nil
// without gossip.
func (r roster) unseen() []engine.NodeID {
	if !r.hasGossip {
		return nil
	}
	alive, out := r.selfAnd("alive"), []engine.NodeID{}
	for id, c := range r.view.nodes {
		if !alive[id] && c.Former == "" {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}
