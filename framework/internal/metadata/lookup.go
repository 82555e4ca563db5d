package metadata

import (
	"context"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Resolve finds a group by name: in the catalogue, or among this node's replicas while
// the node has no catalogue yet. For an unknown name it first fetches the newest
// catalogue, because the group may have just been created.
func (cc *Client) Resolve(ctx context.Context, name string) (router.Target, error) {
	if t, ok := cc.cfg.Router.Lookup(name); ok {
		return t, nil
	}
	isNewest := cc.Fetch(ctx)
	if t, ok := cc.cfg.Router.Lookup(name); ok {
		return t, nil
	}
	switch {
	case cc.cfg.Identity.Cluster() == (engine.UUID{}):
		return router.Target{}, engine.ErrNoQuorum.Because("this node has not formed or joined a cluster yet, so it does not know whether group %q exists", name)
	case !cc.cfg.Views.Get().Formed():
		return router.Target{}, engine.ErrNoQuorum.Because("this node has not seen the catalogue yet, so it does not know whether group %q exists", name)
	case !isNewest && ctx.Err() != nil:
		return router.Target{}, engine.ErrDeadline.Because("this node has not heard of a group %q, and the time ran out before it could ask whether that is new", name)
	case !isNewest:
		return router.Target{}, engine.ErrNoQuorum.Because("this node has not heard of a group %q, but it does not reach the leader of the system group, so the group may be new", name)
	}
	return router.Target{}, engine.ErrNoSuchGroup.Because("no such group: %q; see 'diarchy group list'", name)
}

// ConfirmEnded returns err, unless that wrongly says that a history has ended. The history may
// belong to a new group of the target's name, of which this node has not heard.
func (cc *Client) ConfirmEnded(ctx context.Context, t router.Target, history engine.UUID, err error) error {
	if !errors.Is(err, engine.ErrOtherHistory) || t.Info.System || history == replica.FirstHistory(t.Info.ID) || t.Local != nil && t.Local.HasHad(history) {
		return err
	}
	switch fetched := cc.Fetch(ctx); {
	case !fetched && ctx.Err() != nil:
		return engine.ErrDeadline.Because("group %q has another history here, and the time ran out before this node could ask whether it is behind", t.Info.Name)
	case !fetched:
		return engine.ErrNoQuorum.Because("group %q has another history here, but this node does not reach the leader of the system group, so it may be behind", t.Info.Name)
	}
	if now, ok := cc.cfg.Router.Lookup(t.Info.Name); ok && now.Info.ID != t.Info.ID {
		return engine.ErrStopped.Because("group %q was created again, and this node has only just heard of that; retry", t.Info.Name)
	}
	return err
}

// NodeNamed finds a node by name or id. An unknown node may just have joined, so the
// newest catalogue is fetched. If gossip knows the node and the catalogue does not,
// NodeNamed waits for its registration.
func (cc *Client) NodeNamed(ctx context.Context, name string) (engine.NodeID, error) {
	wait, cancel := context.WithTimeout(ctx, NodeReturnTimeout)
	defer cancel()
	for looked := false; ; looked = true {
		id, ok := cc.cfg.Views.Get().NodeNamed(name)
		joining := cc.cfg.Gossip.Roster(cc.cfg.Views.Get()).IsJoining(name)
		switch {
		case ok && !joining:
			return id, nil
		case looked && !joining:
			return "", engine.ErrNoSuchNode.Because("no such node: %q; see 'diarchy members'", name)
		case looked:
			notify.Sleep(wait, cc.cfg.Tick/4)
		}
		if wait.Err() != nil {
			if ok {
				return id, nil
			}
			return "", engine.ErrNoSuchNode.Because("node %q is known to gossip but not registered in the catalogue yet: retry in a moment", name)
		}
		cc.Refresh(wait)
	}
}

// HasDestroyed says of a group that a view lacks whether it was probably destroyed, and not lost. A
// catalogue that has got past the command that created a group loses it only when its history changes.
func (cc *Client) HasDestroyed(ctx context.Context, v *view.View, created uint64) bool {
	if v.State.MayBeDestroyed(created) {
		return true
	}
	if created == 0 || created > v.State.Number || v.Incarnation != 0 {
		return false
	}
	a, err := cc.read(ctx)
	return err == nil && a.Token.History == replica.FirstHistory(cc.cfg.Identity.SystemID())
}

// NodeReturnTimeout limits how long a call waits for a node that may be restarting, or for
// the leader to hear from the running voters.
const NodeReturnTimeout = 15 * time.Second

// CheckDeployed refuses a deployed build that the catalogue does not list for a group.
func (cc *Client) CheckDeployed(ctx context.Context, group, machine string) error {
	if cc.cfg.Views.Get().CheckDeployed(group, machine) != nil {
		cc.Fetch(ctx)
	}
	return cc.cfg.Views.Get().CheckDeployed(group, machine)
}

// ViewForReservation returns the newest catalogue, if that can have a reservation.
func (cc *Client) ViewForReservation(ctx context.Context) (*view.View, error) {
	if !cc.Renew(ctx) {
		return nil, engine.ErrNoQuorum.Because("the leader of the group system has not answered, so nothing was changed: see 'diarchy status'")
	}
	v := cc.cfg.Views.Get()
	return v, v.NeedsLevel("reserving a termination", level.Reservations)
}
