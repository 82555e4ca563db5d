package framework

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
)

// AwaitLeading waits until the term in which this node leads a group differs from the known one, and
// returns it. That term is 0 while the node does not lead. If ctx ends first, the result is the known term.
func (n *Node) AwaitLeading(ctx context.Context, group string, known engine.Term) engine.Term {
	for {
		var now engine.Term
		var role <-chan struct{}
		replicas := n.Changed()
		if r := n.replicas.all().byName[group]; r != nil {
			if g := r.live.Load(); g != nil {
				role = g.EngineChanged()
				if s := g.EngineStatus(); s.Role == engine.RoleLeader {
					now = s.Term
				}
			}
		}
		if now != known {
			return now
		}
		select {
		case <-role:
		case <-replicas:
		case <-ctx.Done():
			return known
		}
	}
}
