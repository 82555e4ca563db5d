package member

import (
	"errors"
	"net"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/framework/engine"
)

// Only gossip tells which release another node runs before any request reaches it. But nodes also
// connect to saved addresses, so the peer port must follow gossip's refusal.

// outdated is the function for framework.NodeConfig.Outdated.
func (g *gossip) outdated() (texts []string) {
	if p := g.get(); p != nil {
		for _, c := range p.Outdated() {
			texts = append(texts, c.Text)
		}
	}
	return texts
}

// checkRelease is the function for streamnet.Config.CheckRelease.
func (g *gossip) checkRelease(id engine.NodeID) error {
	if p := g.get(); p != nil {
		for _, c := range p.Outdated() {
			if c.ID == id {
				return errors.New(c.Text)
			}
		}
	}
	return nil
}

// breakOutdated ends the connections that were made before gossip refused their node.
func (m *Member) breakOutdated(pool *discovery.Pool) {
	for _, c := range pool.Outdated() {
		m.streams.Break(func(node engine.NodeID, _ net.Addr) bool { return node == c.ID })
	}
}
