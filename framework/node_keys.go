package framework

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

var _ service.Keys = (*Node)(nil)

// HonorsKeys implements service.Keys.
func (n *Node) HonorsKeys() bool { return n.views.Get().State.FeatureLevel() >= level.IdempotencyKeys }

// CheckKeys implements service.Keys. Another node may have honored the same key before this one has heard of the level.
func (n *Node) CheckKeys(ctx context.Context) error {
	if !n.HonorsKeys() && !n.catalogue.renew(ctx) {
		return engine.ErrNoQuorum.Because("the group system cannot say now whether the cluster honors idempotency keys; retry")
	}
	return n.views.Get().NeedsLevel("an idempotency key", level.IdempotencyKeys)
}

func hasKey(c service.Command) bool { return c.Key.Name != "" }
