package rollout

import (
	"context"
	"errors"
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Accept runs on the leader. A replica that cannot be rebuilt does not keep the others waiting for another call.
func (co *Coordinator) Accept(ctx context.Context, group engine.UUID, g *replica.Group) error {
	others, err := g.Accept(ctx)
	if err != nil {
		return err
	}
	for _, id := range others {
		if failed := co.Rebuild(ctx, group, g, id); failed != nil {
			err = errors.Join(err, fmt.Errorf("node %s: %w", co.cfg.Views.Get().NodeName(id), failed))
		}
	}
	if err != nil {
		return engine.ErrMaybe.Because("the leader's state is accepted, but not every replica has it: those stay quarantined until 'diarchy group rebuild', see 'diarchy status' (%s)", err)
	}
	return nil
}

// Rebuild runs on the leader. It makes another node replace its replica's state by the
// leader's.
func (co *Coordinator) Rebuild(ctx context.Context, group engine.UUID, g *replica.Group, id engine.NodeID) error {
	return g.Rebuild(ctx, id, func(ctx context.Context) error { return co.cfg.Others.SendState(ctx, group, id) })
}
