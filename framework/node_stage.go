package framework

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/health"
	"github.com/diarchy/diarchy/framework/internal/others"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
)

// This file brings the state of a restore or a revert to a group's members, and finds one with the space to try it.

// stageOnMembers makes every member fetch and check the payload. A member that cannot be reached fetches it later. A member
// that refuses the payload ends the restore. "notTried" says why the leader has not loaded the payload, or is "". It is
// returned unless a member has.
func (co *coordinator) stageOnMembers(ctx context.Context, g *replica.Group, q *peerpb.StageRequest, notTried string) (string, error) {
	members := g.EngineStatus().Membership
	atOnce := len(members.Members)
	if notTried != "" { // the others are probably as full as the leader, and must not all reach their reserves together
		atOnce = 1
	}
	turns := make(chan struct{}, atOnce)
	late, refusal := co.everyMember(ctx, engine.UUID(q.Group), members, func(m engine.NodeID) error {
		turns <- struct{}{}
		defer func() { <-turns }()
		_, err := others.Call(ctx, co.others, m, (*peer.Peer).Stage, q)
		return err
	})
	if refusal != nil {
		return "", refusal.ofBackup()
	}
	if notTried == "" {
		return "", nil
	}
	staged := slices.DeleteFunc(memberIDs(members), func(id engine.NodeID) bool { return id == co.cfg.ID || slices.Contains(late, id) })
	ask := func(id engine.NodeID, suspend bool) error {
		try := &peerpb.TryStagedRequest{Group: q.Group, Hash: q.Hash, Machine: cmp.Or(q.Machine, g.Status().Machine.Machine), Suspend: suspend}
		return co.others.Await(ctx, id, func(ctx context.Context, p *peer.Peer) error {
			_, err := p.TryStaged(ctx, try)
			return p.CallError(err, false, false)
		})
	}
	if slices.ContainsFunc(staged, func(id engine.NodeID) bool { return ask(id, false) == nil }) {
		return "", nil
	}
	tried, err := co.trySuspended(ctx, engine.UUID(q.Group), g, staged, func(id engine.NodeID) error { return ask(id, true) })
	if tried || err != nil {
		return "", err
	}
	return notTried, nil
}

func (e *memberError) ofBackup() error {
	return refusedBy(e.node, "refuses the backup", e.error)
}

// trySuspended lets one follower at a time try a payload in place of its own state, until one has loaded it. It
// returns false and no error if none could try.
func (co *coordinator) trySuspended(ctx context.Context, group engine.UUID, g *replica.Group,
	followers []engine.NodeID, try func(engine.NodeID) error,
) (tried bool, _ error) {
	if _, isBusy := co.suspending.LoadOrStore(group, nil); isBusy {
		return false, engine.ErrConflict.Because("another restore of the group is being tried; nothing was changed")
	}
	defer co.suspending.Delete(group)
	var tooLarge error
	for _, id := range followers {
		members := g.EngineStatus().Membership
		if g.MustLead() != nil || !executesWithout(id, members, co.survey.askAll(ctx, group, memberIDs(members))) {
			continue
		}
		member, _ := members.Find(id)
		switch err := try(id); {
		case err == nil:
			return true, nil
		case errors.Is(err, engine.ErrInvalid):
			return false, (&memberError{co.views.Get().NodeName(id), err}).ofBackup()
		case errors.Is(err, engine.ErrNoRoom) && member.Suffrage == engine.Voter: // the next node may be larger
			tooLarge = err
		case peer.IsUnreachable(err): // the backup may have killed it, and would kill the others too
			return false, engine.ErrConflict.Because("the node that was to try the backup is lost: %s; nothing was changed", err)
		default:
			co.log.Info("a member cannot try the backup", "member", id, "err", err)
		}
	}
	if err := ctx.Err(); err != nil {
		return false, engine.ErrDeadline.Because("the trial of the backup has not ended in time; nothing was changed: %v", err)
	}
	return false, tooLarge
}

// executesWithout reports whether a majority of the voters runs its state machines if one member does not.
func executesWithout(id engine.NodeID, members engine.Membership, reports health.Reports) bool {
	executing := 0
	for _, m := range members.Members {
		if r := reports[m.ID]; m.ID != id && m.Suffrage == engine.Voter && health.Executes(&r.Status) {
			executing++
		}
	}
	return executing > members.Voters()/2
}

// TryStaged implements peerpb.PeerServer.
func (s *peerService) TryStaged(ctx context.Context, q *peerpb.TryStagedRequest) (*peerpb.Empty, error) {
	return &peerpb.Empty{}, s.with(q.Group, func(g *replica.Group) error {
		hash, err := wireHash(q.Hash)
		if err != nil {
			return err
		}
		return g.TryStaged(ctx, hash, q.Machine, q.Suspend)
	})
}
