package framework

import (
	"context"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// View calls a function with the state machine of this node's replica, once that is new enough for the consistency. The
// function runs beside commands, as fsm.Machine.Query does. After an error, what it has seen must not be used.
// The error is ErrUnsupported if the group has no replica on this node.
func (n *Node) View(ctx context.Context, group string, c service.Consistency, view func(fsm.Machine)) error {
	t, err := n.catalogue.resolve(ctx, group)
	switch {
	case err != nil:
		return err
	case t.local == nil && slices.Contains(t.info.Placed, n.cfg.ID):
		return engine.ErrMachineDown.Because("the replica of group %q on node %s is not running", group, n.cfg.Name)
	case t.local == nil:
		return engine.ErrUnsupported.Because("node %s has no replica of group %q: send a query, or add a learner here", n.cfg.Name, group)
	}
	var after service.Answer
	if c != service.Stale {
		if after, err = n.router.query(ctx, t, service.ReadQuery{Consistency: c, PositionOnly: true}); err != nil {
			return err
		}
		if after.Position == 0 && after.Token.Number > 0 {
			return engine.ErrUnsupported.Because("the leader of group %q runs an earlier release: upgrade it, or send a query", group)
		}
	}
	return t.local.View(ctx, after, view)
}
