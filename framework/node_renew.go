package framework

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/service"
)

// replaceInPlace replaces a node's replica by an empty one, because the old replica's data
// is damaged, lost, or older than what that replica has confirmed to other members. The
// replica is removed from the group, its data is set aside, and a new replica joins. Each
// step is chosen from the group's status at that time, so a second call continues an
// interrupted one. A replica that runs without an error needs no replacement: it keeps its
// data, and only becomes a voter.
func (mv *mover) replaceInPlace(ctx context.Context, t target, id engine.NodeID, force bool) error {
	for {
		gs, err := mv.awaitStableStatus(ctx, t)
		if err != nil {
			return err
		}
		var own service.ReplicaStatus
		for _, r := range gs.Replicas {
			if r.Node == id {
				own = r
			}
		}
		m, member := gs.Membership.Find(id)
		switch {
		case member && !own.Reachable:
			return peer.Unreachable(id, "its replica cannot be replaced before the node answers")
		case own.Err != "":
			err = mv.removeFailed(ctx, t, id, force)
		case !member:
			err = mv.addLearner(ctx, t, engine.Change{Op: engine.AddLearner, Node: id}, service.ChangeRequest{Force: force})
		case m.Suffrage == engine.Learner:
			err = mv.changeAtLeader(ctx, t, engine.Change{Op: engine.Promote, Node: id}, 0, force)
		default:
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// removeFailed removes a failed replica from the group and waits until the node has stopped
// the replica.
func (mv *mover) removeFailed(ctx context.Context, t target, id engine.NodeID, force bool) error {
	mv.log.Info("removing a failed replica, to start it again without data", "group", t.info.Name, "node", id)
	if err := mv.remove(ctx, t, engine.Change{Op: engine.Remove, Node: id}, service.ChangeRequest{Force: force}); err != nil {
		return err
	}
	for {
		if id == mv.cfg.ID {
			if mv.replicas.get(t.info.ID) == nil {
				return nil
			}
		} else if reports, err := mv.others.askStatus(ctx, id, []engine.UUID{t.info.ID}); err == nil && len(reports) == 0 {
			return nil
		}
		sleep(ctx, mv.cfg.Tick/4)
		if ctx.Err() != nil {
			return engine.ErrDeadline.Because("group %q: node %s has not stopped its removed replica yet; the step can be repeated", t.info.Name, mv.views.get().nodeName(id))
		}
	}
}
