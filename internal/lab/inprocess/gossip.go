package inprocess

import (
	"cmp"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// change changes what gossip knows, and tells the nodes.
func (c *Cluster) change(do func()) {
	c.mu.Lock()
	do()
	c.mu.Unlock()
	c.changed.Raise()
}

// Miss makes this node's gossip report another node as failed, until one of the two starts
// again. It cuts no connection.
func (m *Member) Miss(other *Member) {
	m.cluster.change(func() { m.misses[other] = true })
}

// ReportLevel makes gossip say that the nodes support only this feature level. A cluster
// that is formed afterwards begins at it, like a cluster of an earlier release.
func (c *Cluster) ReportLevel(level int) {
	c.change(func() { c.level = level })
}

// gossip returns the nodes that this node knows. Real gossip has no order. This one puts the
// newest name first, so that a new node does not happen to ask a founder first.
func (m *Member) gossip() []service.NodeInfo {
	m.cluster.mu.Lock()
	members := slices.Clone(m.cluster.members)
	list := make([]service.NodeInfo, len(members))
	for i, other := range members {
		list[i] = other.Info
		list[i].Self, list[i].Status, list[i].Level = other == m, "alive", m.cluster.level
		if other.closed || m.misses[other] {
			list[i].Status = "failed"
		}
	}
	m.cluster.mu.Unlock()
	for i, other := range members {
		list[i].Cluster = other.Node.Cluster() // takes the node's lock
	}
	slices.SortFunc(list, func(a, b service.NodeInfo) int { return cmp.Compare(b.Name, a.Name) })
	return list
}

// resolve returns the address at which a node was last started.
func (c *Cluster) resolve(id engine.NodeID) (string, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range c.members {
		if m.Info.ID == id {
			return m.Info.PeerAddr, true
		}
	}
	return "", false
}
