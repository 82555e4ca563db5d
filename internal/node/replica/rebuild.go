package replica

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/donor"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// Rebuild, called on the leader, replaces another replica's state with the leader's. The
// given function must call Group.TakeState on that replica. Rebuild quarantines the replica
// first, so that it takes no snapshot of its old state. If Rebuild fails, the quarantine
// remains until another call succeeds. If all members are quarantined, there is no better state, and
// a rebuild of the leader accepts its own. A leader that is alone, or whose file is damaged, builds its
// machine's file anew from its own snapshot and log.
func (g *Group) Rebuild(ctx context.Context, id engine.NodeID, take func(context.Context) error) error {
	s := g.consensus.status()
	switch _, member := s.Membership.Find(id); {
	case s.Role != engine.RoleLeader:
		return NotLeader(s)
	case g.Status().Machine.Replay.Rewrites():
		return engine.ErrConflict.Because("another build has rewritten the leader's own state: see 'diarchy group status %s'; nothing was changed", g.cfg.Identity.Name)
	case id == g.cfg.Self && allAreQuarantined(g.a.compared.Load(), s.Membership):
		_, err := g.proposer.controlUnchecked(ctx, append([]byte{byte(codec.ControlReadmit)}, id...))
		return err
	case id == g.cfg.Self && len(s.Membership.Members) == 1:
		return g.renewAlone(ctx)
	case id == g.cfg.Self && g.mayRenew():
		return g.renew(ctx)
	case id == g.cfg.Self && !g.CanTransfer():
		return engine.ErrConflict.Because("the leader cannot be rebuilt from itself, and %s", g.consensus.checkTransfer())
	case id == g.cfg.Self:
		return engine.ErrConflict.Because("the leader cannot be rebuilt from itself: hand leadership over first, see 'diarchy group transfer'")
	case !member:
		return engine.ErrNoSuchNode.Because("node %s is no member of this group", id)
	case g.a.life().IsQuarantined(): // it gives no state, so the other would stay quarantined too
		return engine.ErrConflict.Because("the leader is quarantined itself: rebuild its replica first, see 'diarchy group status %s'; nothing was changed", g.cfg.Identity.Name)
	}
	if err := g.checkRebuild(ctx, id); err != nil {
		return err
	}
	if _, err := g.proposer.control(ctx, append([]byte{byte(codec.ControlQuarantine)}, id...)); err != nil {
		return err
	}
	if err := take(ctx); err != nil {
		return fmt.Errorf("rebuild the replica of node %s: %w", id, err)
	}
	_, err := g.proposer.control(ctx, append([]byte{byte(codec.ControlReadmit)}, id...))
	return err
}

// checkRebuild keeps a leader whose replay has found something from overwriting a better state.
func (g *Group) checkRebuild(ctx context.Context, id engine.NodeID) error {
	own := g.Status().Machine
	if own.Replay == nil {
		return nil
	}
	g.AskPeers(ctx)
	target, _ := g.cfg.peer(id)
	return donor.CheckRebuild(g.cfg.Identity.Name, &own, &target.Machine)
}

func allAreQuarantined(d *service.DigestReport, ms engine.Membership) bool {
	return d != nil && !slices.ContainsFunc(ms.Members, func(m engine.Member) bool { return !d.Quarantined(m.ID) })
}

// LacksState reports whether the machine cannot start until TakeState has been called.
func (g *Group) LacksState() bool { return g.a.life().LacksState() }

// TakeState replaces this replica's state with another replica's. The given function must
// write the archive that GiveState makes on the other replica. The archive must be of this
// group, and newer than any snapshot of this replica. The archive becomes the newest
// snapshot, from which a new machine starts. TakeState returns when the machine has caught
// up. After an error the replica has the old state or the new one, and TakeState may be
// called again. A replica that stands aside only stores the state.
func (g *Group) TakeState(ctx context.Context, fetch func(context.Context, io.Writer) error) error {
	ctx, cancel := g.a.whileOpen(ctx)
	defer cancel()
	if err := (stateTaker{g.a}).take(ctx, fetch); err != nil || g.StandsAside() {
		return err
	}
	return g.awaitRebuilt(ctx)
}

// awaitRebuilt waits until the machine that follows a rebuild has caught up.
func (g *Group) awaitRebuilt(ctx context.Context) error {
	var now life.Phase
	if err := g.awaitChange(ctx, func() bool {
		now = g.a.life().Phase()
		return now != life.Starting && now != life.Replaying
	}); err != nil {
		return engine.ErrDeadline.Because("the machine has not caught up yet: %v", err)
	}
	if now != life.Running {
		return engine.ErrMachineDown.Because("the machine does not come up with the new state: %s", machineStatus(g.a.shared).Err)
	}
	return nil
}

// A stateTaker makes another replica's state the newest snapshot of this one.
type stateTaker struct{ *member }

// take returns when the new machine starts. Until then it prevents snapshots. It does
// not wait for the replay, because a snapshot may be needed during the replay.
func (t stateTaker) take(ctx context.Context, fetch func(context.Context, io.Writer) error) error {
	hold, err := t.captures.reserve(ctx, forRebuild) // no snapshot of the old state from here on
	if err != nil {
		return engine.ErrDeadline.Because("a snapshot is being written: %v", cmp.Or(ctx.Err(), t.ctx.Err()))
	}
	defer hold.Release()
	hash, at, err := t.download(ctx, fetch)
	if err != nil {
		return err
	}
	defer func() {
		t.staged.Discard(hash)
		if s := t.consensus.status(); t.life().MustStandAside() { // it takes no snapshot, which would prune
			t.staged.Prune(s.Snapshot, s.First, nil) // it needs the room more than an export
		}
	}()
	if err := t.awaitCommitted(ctx, at); err != nil {
		return err
	}
	f, err := t.staged.OpenWhole(hash)
	if err != nil {
		return fmt.Errorf("open the state fetched: %w", err)
	}
	defer f.Close()
	fetched, err := readDigests(f)
	if err != nil {
		return fmt.Errorf("read the state fetched: %w", err)
	}
	if err := t.consensus.storeSnapshot(ctx, at, bufio.NewReaderSize(f, 32<<10)); err != nil {
		return fmt.Errorf("keep the state fetched: %w", err)
	}
	return t.startAnew(ctx, func(a *applier) error {
		a.divergence.noteCopied(at)
		return a.closeForRebuild(a.divergence.isFoundFaulty(fetched) && !oldFilesOf(a, 0).mustGoFirst(a.ctx))
	})
}

// startAnew returns when the applier has called a function that closes its machine.
func (s *shared) startAnew(ctx context.Context, closeMachine func(*applier) error) error {
	closed := make(chan error, 1)
	s.queue.Do(func(a *applier) {
		if a == nil {
			closed <- engine.ErrStopped
			return
		}
		closed <- closeMachine(a)
	})
	select {
	case err := <-closed:
		return err
	case <-ctx.Done():
		return engine.ErrDeadline.Because("the machine is busy: %v", ctx.Err())
	}
}

func (t stateTaker) download(ctx context.Context, fetch func(context.Context, io.Writer) error) (hash [32]byte, at engine.Position, err error) {
	in, out := io.Pipe()
	fetched := make(chan error, 1)
	go func() {
		err := fetch(ctx, out)
		out.CloseWithError(err)
		fetched <- err
	}()
	hash, rep, err := t.stage(ctx, in, onItsOwnMachine)
	if err == nil {
		_, err = io.Copy(io.Discard, in) // read the archive's padding too
	}
	in.CloseWithError(err)
	if cause := <-fetched; cause != nil && !errors.Is(cause, io.ErrClosedPipe) {
		err = cause // the more precise error
	}
	return hash, rep.Position, err
}

// awaitCommitted waits until this replica knows that the log is committed up to a
// position.
func (t stateTaker) awaitCommitted(ctx context.Context, at engine.Position) error {
	ticker := time.NewTicker(leadEvery)
	defer ticker.Stop()
	for t.queue.Committed() < at {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return engine.ErrDeadline.Because("the log has not reached position %d here: %v", at, ctx.Err())
		}
	}
	return nil
}
