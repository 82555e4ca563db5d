package client

import (
	"maps"
	"slices"
	"time"
)

// Suspend makes the group's client see a gap on the wall clock alone, as after its host was frozen.
func Suspend(g *Group, d time.Duration) {
	a := &g.c.activity
	a.mu.Lock()
	defer a.mu.Unlock()
	last := *a.last.Load()
	last.wall = last.wall.Add(-d)
	a.last.Store(&last)
}

// ImplicitSessions are the sessions for the group's next commands.
func ImplicitSessions(g *Group) []*Session {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.sessions)
}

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
