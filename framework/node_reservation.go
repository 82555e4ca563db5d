package framework

import (
	"context"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/protocol/termination"
)

var _ service.TerminationReserver = (*Node)(nil)

// ReserveTermination implements service.TerminationReserver.
func (n *Node) ReserveTermination(ctx context.Context, node string, d time.Duration) (obstacles []string, err error) {
	if d < time.Second || d > service.ReservationMax {
		return nil, engine.ErrInvalid.Because("a reservation of %s: expected 1s to %s", d, service.ReservationMax)
	}
	ctx, cancel := withDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	before, err := n.catalogue.viewForReservation(ctx)
	if err != nil {
		return nil, err
	}
	id, known := before.NodeNamed(node)
	if !known {
		return []string{termination.Unlisted(node)}, nil
	}
	h, err := n.ClusterHealth(ctx)
	if err != nil {
		return nil, err
	}
	if obstacles := termination.Obstacles(h, string(id)); len(obstacles) > 0 {
		return obstacles, nil
	}
	now := n.cfg.Now()
	until := now.Add(max(d, before.State.ReservedFor(id, now))) // an earlier caller may rely on a longer time
	switch _, err := n.catalogue.change(ctx, before.State.Reserve(newUUID(), id, until)); {
	case errors.Is(err, engine.ErrConflict):
		return []string{"another termination was approved at the same time"}, nil
	case err != nil:
		return nil, n.router.clientError(err)
	}
	n.awaitCatalogueElsewhere(ctx) // for those who ask without a reservation
	if !n.cfg.Now().Before(until) {
		return []string{"the reservation has ended while it was being stored: ask for a longer one"}, nil
	}
	return nil, nil
}

// ReleaseTermination implements service.TerminationReserver.
func (n *Node) ReleaseTermination(ctx context.Context, node string) error {
	ctx, cancel := withDefaultTimeout(ctx, changeTimeout)
	defer cancel()
	v, err := n.catalogue.viewForReservation(ctx)
	if err != nil {
		return err
	}
	id, known := v.NodeNamed(node)
	if !known {
		return engine.ErrNoSuchNode.Because("no such node: %q; see 'diarchy members'", node)
	}
	if v.State.Reservation.Node != id {
		return nil
	}
	if _, err := n.catalogue.change(ctx, v.State.Reserve(newUUID(), "", time.UnixMilli(0))); err != nil {
		return n.router.clientError(err)
	}
	n.awaitCatalogueElsewhere(ctx)
	return nil
}

// viewForReservation returns the newest catalogue, if that can have a reservation.
func (cc *catalogueClient) viewForReservation(ctx context.Context) (*view.View, error) {
	if !cc.renew(ctx) {
		return nil, engine.ErrNoQuorum.Because("the leader of the group system has not answered, so nothing was changed: see 'diarchy status'")
	}
	v := cc.views.Get()
	return v, v.NeedsLevel("reserving a termination", level.Reservations)
}
