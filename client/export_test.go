package client

import (
	"maps"
	"slices"
)

// Known is the number of nodes that the group's client knows.
func Known(g *Group) int {
	g.c.mu.Lock()
	defer g.c.mu.Unlock()
	return len(g.c.cfg.Addresses) + len(g.c.learned)
}

// HasStream reports whether the group's client takes its stream to any node for open.
func HasStream(g *Group) bool {
	g.c.mu.Lock()
	nodes := slices.Collect(maps.Values(g.c.nodes))
	g.c.mu.Unlock()
	return slices.ContainsFunc(nodes, func(n *node) bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		return n.cur != nil && n.cur.alive()
	})
}

// DirectPath is the path of the HTTP request that opens a connection for commands and
// queries.
const DirectPath = directPath
