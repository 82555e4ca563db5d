package rollout

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Restore restores a backup on the leader. The backup is checked and stored (staged)
// on this node, then on every member that can be reached. Only then does the group
// commit the restore.
func (co *Coordinator) Restore(ctx context.Context, id engine.UUID, g *replica.Group, r io.Reader, o service.RestoreOptions) (service.SnapshotReport, error) {
	s := g.EngineStatus()
	if s.Role != engine.RoleLeader {
		return service.SnapshotReport{}, replica.NotLeader(s)
	}
	restore := replica.Restore{Options: o}
	rep := &restore.Report
	hash, err := restore.Stage(ctx, g, r)
	if err != nil {
		return *rep, err
	}
	rep.NotTried, err = co.stageOnMembers(ctx, g, &peerpb.StageRequest{Group: id[:], Hash: hash[:]}, rep.NotTried)
	if err != nil {
		return *rep, err
	}
	if err := co.raiseLimits(ctx, id, g, hash); err != nil {
		return *rep, err
	}
	if err := restore.Commit(ctx, g, hash); err != nil {
		return *rep, err
	}
	rep.Kept = co.withNodeName(rep.Kept)
	return *rep, nil
}

// withNodeName returns NODE:PATH for a file of this node, or "" without a path.
func (co *Coordinator) withNodeName(path string) string {
	if path == "" {
		return ""
	}
	return co.cfg.Name + ":" + path
}

// raiseLimits gives an empty group the higher limits of a staged backup. That must come before the restore, or the
// backup's idempotency keys could expire early.
func (co *Coordinator) raiseLimits(ctx context.Context, id engine.UUID, g *replica.Group, hash [32]byte) error {
	higher, err := g.LimitsToRaise(hash)
	info := co.cfg.Views.Get().ByID[id]
	if err != nil || higher == (service.Limits{}) || info == nil {
		return err
	}
	err = co.cfg.Limits.SetLimits(ctx, info.Name, higher)
	if err == nil || errors.Is(err, engine.ErrUnsupported) { // such a cluster refuses the backup
		return nil
	}
	return engine.ErrNoQuorum.Because("group %q needs the backup's higher limits first (%s); nothing was restored", info.Name, err)
}

// The rest of this file brings the state of a restore or a revert to a group's members, and finds one with the space to try it.

// stageOnMembers makes every member fetch and check the payload. A member that cannot be reached fetches it later. A member
// that refuses the payload ends the restore. "notTried" says why the leader has not loaded the payload, or is "". It is
// returned unless a member has.
func (co *Coordinator) stageOnMembers(ctx context.Context, g *replica.Group, q *peerpb.StageRequest, notTried string) (string, error) {
	members := g.EngineStatus().Membership
	atOnce := len(members.Members)
	if notTried != "" { // the others are probably as full as the leader, and must not all reach their reserves together
		atOnce = 1
	}
	turns := make(chan struct{}, atOnce)
	late, refusal := co.everyMember(ctx, engine.UUID(q.Group), members, func(m engine.NodeID) error {
		turns <- struct{}{}
		defer func() { <-turns }()
		_, err := peercalls.Call(ctx, co.cfg.Others, m, (*peer.Peer).Stage, q)
		return err
	})
	if refusal != nil {
		return "", refusal.ofBackup()
	}
	if notTried == "" {
		return "", nil
	}
	staged := slices.DeleteFunc(peercalls.MemberIDs(members), func(id engine.NodeID) bool { return id == co.cfg.ID || slices.Contains(late, id) })
	ask := func(id engine.NodeID, suspend bool) error {
		try := &peerpb.TryStagedRequest{Group: q.Group, Hash: q.Hash, Machine: cmp.Or(q.Machine, g.Status().Machine.Machine), Suspend: suspend}
		return co.cfg.Others.Await(ctx, id, func(ctx context.Context, p *peer.Peer) error {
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
func (co *Coordinator) trySuspended(ctx context.Context, group engine.UUID, g *replica.Group,
	followers []engine.NodeID, try func(engine.NodeID) error,
) (tried bool, _ error) {
	if _, isBusy := co.suspending.LoadOrStore(group, nil); isBusy {
		return false, engine.ErrConflict.Because("another restore of the group is being tried; nothing was changed")
	}
	defer co.suspending.Delete(group)
	var tooLarge error
	for _, id := range followers {
		members := g.EngineStatus().Membership
		if g.MustLead() != nil || !executesWithout(id, members, co.cfg.Survey.AskReplicas(ctx, group, peercalls.MemberIDs(members))) {
			continue
		}
		member, _ := members.Find(id)
		switch err := try(id); {
		case err == nil:
			return true, nil
		case errors.Is(err, engine.ErrInvalid):
			return false, (&memberError{co.cfg.Views.Get().NodeName(id), err}).ofBackup()
		case errors.Is(err, engine.ErrNoRoom) && member.Suffrage == engine.Voter: // the next node may be larger
			tooLarge = err
		case peer.IsUnreachable(err): // the backup may have killed it, and would kill the others too
			return false, engine.ErrConflict.Because("the node that was to try the backup is lost: %s; nothing was changed", err)
		default:
			co.cfg.Log.Info("a member cannot try the backup", "member", id, "err", err)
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
