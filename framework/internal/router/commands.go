package router

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Propose executes a command on the group's leader.
func (r *Router) Propose(ctx context.Context, t Target, c service.Command) (service.Receipt, error) {
	return dispatchOne(ctx, r, t, writes, c)
}

// A CommandBatch has the commands of one message of a stream.
type CommandBatch = Batch[service.Command, service.Receipt]

// ProposeAll sends the commands of a stream to the group's leader, in their order. It does not block.
func (r *Router) ProposeAll(ctx context.Context, t Target, b CommandBatch) {
	dispatchStream(ctx, r, t, writes, b)
}

// writes is how commands reach a replica.
var writes = &requestKind[service.Command, service.Receipt]{
	ordered:   true,
	noForward: func(c *service.Command) bool { return c.NoForward },
	local: func(ctx context.Context, g *replica.Group, b Batch[service.Command, service.Receipt]) {
		g.ProposeAsync(ctx, b.Requests, b.Done)
	},
	remote: func(ctx context.Context, _ *peer.Pool, p *peer.Peer, group engine.UUID, b Batch[service.Command, service.Receipt]) {
		p.Lane.Submit(ctx, group, b.Requests, nil, b.Done)
	},
}
