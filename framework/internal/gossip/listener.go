package gossip

import (
	"cmp"
	"context"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// Config has the fields of framework.NodeConfig with the same names. Each function may be nil.
type Config struct {
	ID             engine.NodeID
	Version        string
	Members        func() []service.NodeInfo
	MembersChanged func() <-chan struct{}
	Strangers      func() []engine.NodeID
	Missing        func() []engine.NodeID
	AwaitsSources  func() bool
}

// Listener knows what gossip says about the other nodes. It is safe for concurrent use.
type Listener struct {
	cfg    Config
	absent atomic.Pointer[map[engine.NodeID]bool] // the nodes that have failed or left; never modified
}

// New returns a listener that counts no node as gone until Follow runs.
func New(cfg Config) *Listener {
	g := &Listener{cfg: cfg}
	g.absent.Store(&map[engine.NodeID]bool{})
	return g
}

// Members returns the nodes that gossip knows. This node may be one of them.
func (g *Listener) Members() []service.NodeInfo {
	if g.cfg.Members == nil {
		return nil
	}
	return g.cfg.Members()
}

// Strangers returns the nodes from which a conflict of names keeps this node apart.
func (g *Listener) Strangers() []engine.NodeID {
	if g.cfg.Strangers == nil {
		return nil
	}
	return g.cfg.Strangers()
}

// AwaitsSources reports whether gossip may soon get the addresses of further nodes.
func (g *Listener) AwaitsSources() bool { return g.cfg.AwaitsSources != nil && g.cfg.AwaitsSources() }

// Changed returns a channel that is closed at the next news; nil without gossip.
func (g *Listener) Changed() <-chan struct{} {
	if g.cfg.MembersChanged == nil {
		return nil
	}
	return g.cfg.MembersChanged()
}

// Gone implements engine.Config.Gone: it reports whether gossip counts the node as failed
// or as having left. Engines call it often, so Follow keeps the answers ready.
func (g *Listener) Gone(id engine.NodeID) bool { return (*g.absent.Load())[id] }

// Follow keeps the result of Gone up to date. It has a goroutine of its own,
// because the other loops may wait for calls to other nodes, and engines must hear of a
// failure at once.
func (g *Listener) Follow(ctx context.Context) {
	for {
		changed := g.Changed()
		absent := map[engine.NodeID]bool{}
		for _, m := range g.Members() {
			if m.Status == "failed" || m.Status == "left" {
				absent[m.ID] = true
			}
		}
		if g.cfg.Missing != nil {
			for _, id := range g.cfg.Missing() {
				absent[id] = true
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

// PresentFirst returns the ids of the other nodes. Those that gossip counts as gone come
// last.
func (g *Listener) PresentFirst(ids []engine.NodeID) []engine.NodeID {
	var here, gone []engine.NodeID
	for _, id := range ids {
		switch {
		case id == g.cfg.ID:
		case g.Gone(id):
			gone = append(gone, id)
		default:
			here = append(here, id)
		}
	}
	return append(here, gone...)
}

// LevelOfFounders returns the highest feature level at which all founders of a new
// cluster can work. Gossip tells what each of them supports. One that it does not know runs
// the previous release at least, or else it will be refused.
func (g *Listener) LevelOfFounders(nodes []engine.NodeID) int {
	if g.cfg.Members == nil {
		return level.Max
	}
	can := map[engine.NodeID]int{g.cfg.ID: level.Max}
	for _, m := range g.Members() {
		if m.ID != g.cfg.ID {
			can[m.ID] = m.Level
		}
	}
	lowest := level.Max
	for _, id := range nodes {
		lowest = min(lowest, cmp.Or(can[id], level.Previous))
	}
	return lowest
}
