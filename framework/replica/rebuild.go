package replica

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// Rebuild, called on the leader, replaces another replica's state with the leader's. The
// given function must call Group.TakeState on that replica. Rebuild quarantines the replica
// first, so that it takes no snapshot of its old state. If Rebuild fails, the quarantine
// remains until another call succeeds. If all members are quarantined, there is no better state, and
// a rebuild of the leader accepts its own.
func (g *Group) Rebuild(ctx context.Context, id engine.NodeID, take func(context.Context) error) error {
	s := g.consensus.status()
	switch _, member := s.Membership.Find(id); {
	case s.Role != engine.RoleLeader:
		return NotLeader(s)
	case id == g.cfg.Self && g.allAreQuarantined(s.Membership):
		_, err := g.controlUnchecked(ctx, append([]byte{byte(controlReadmit)}, id...))
		return err
	case id == g.cfg.Self:
		return engine.ErrConflict.Because("the leader cannot be rebuilt from itself: hand leadership over first, see 'diarchy group transfer'")
	case !member:
		return engine.ErrNoSuchNode.Because("node %s is no member of this group", id)
	}
	if _, err := g.control(ctx, append([]byte{byte(controlQuarantine)}, id...)); err != nil {
		return err
	}
	if err := take(ctx); err != nil {
		return fmt.Errorf("rebuild the replica of node %s: %w", id, err)
	}
	_, err := g.control(ctx, append([]byte{byte(controlReadmit)}, id...))
	return err
}

func (g *Group) allAreQuarantined(ms engine.Membership) bool {
	d := g.a.compared.Load()
	return d != nil && !slices.ContainsFunc(ms.Members, func(m engine.Member) bool { return !d.Quarantined(m.ID) })
}

// TakeState replaces this replica's state with another replica's. The given function must
// write the archive that GiveState makes on the other replica. The archive must be of this
// group, and newer than any snapshot of this replica. The archive becomes the newest
// snapshot, from which a new machine starts. TakeState returns when the machine has caught
// up. After an error the replica has the old state or the new one, and TakeState may be
// called again. A replica that stands aside only stores the state.
func (g *Group) TakeState(ctx context.Context, fetch func(context.Context, io.Writer) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.a.ctx, cancel)() // end ctx when the replica is closed
	if err := g.takeState(ctx, fetch); err != nil || g.StandsAside() {
		return err
	}
	return g.awaitMachine(ctx)
}

// takeState returns when the new machine starts. Until then it prevents snapshots. It does
// not wait for the replay, because a snapshot may be needed during the replay.
func (g *Group) takeState(ctx context.Context, fetch func(context.Context, io.Writer) error) error {
	select {
	case g.a.snapshotSlot <- struct{}{}: // no snapshot of the old state from here on
	case <-ctx.Done():
		return engine.ErrDeadline.Because("a snapshot is being written: %v", ctx.Err())
	}
	defer func() { <-g.a.snapshotSlot }()
	hash, at, err := g.fetchState(ctx, fetch)
	if err != nil {
		return err
	}
	defer func() {
		g.staged.discard(hash)
		if s := g.consensus.status(); g.StandsAside() { // it takes no snapshot, which would prune
			g.staged.prune(s.Snapshot, s.First)
		}
	}()
	if err := g.awaitCommitted(ctx, at); err != nil {
		return err
	}
	f, err := g.staged.openWhole(hash)
	if err != nil {
		return fmt.Errorf("open the state fetched: %w", err)
	}
	defer f.Close()
	if err := g.consensus.storeSnapshot(ctx, at, bufio.NewReaderSize(f, 32<<10)); err != nil {
		return fmt.Errorf("keep the state fetched: %w", err)
	}
	renewed := make(chan struct{})
	g.a.ring.do(func(a *applier) {
		if a != nil {
			a.restartMachine()
		}
		close(renewed)
	})
	select {
	case <-renewed:
		return nil
	case <-ctx.Done():
		return engine.ErrDeadline.Because("the machine is busy: %v", ctx.Err())
	}
}

func (g *Group) fetchState(ctx context.Context, fetch func(context.Context, io.Writer) error) (hash [32]byte, at engine.Position, err error) {
	in, out := io.Pipe()
	fetched := make(chan error, 1)
	go func() {
		err := fetch(ctx, out)
		out.CloseWithError(err)
		fetched <- err
	}()
	hash, rep, err := g.stage(ctx, in, onItsOwnMachine)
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
func (g *Group) awaitCommitted(ctx context.Context, at engine.Position) error {
	ticker := time.NewTicker(leadEvery)
	defer ticker.Stop()
	for g.a.ring.committed() < at {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return engine.ErrDeadline.Because("the log has not reached position %d here: %v", at, ctx.Err())
		}
	}
	return nil
}

// awaitMachine waits until the machine has caught up. It returns an error if the
// machine is lost.
func (g *Group) awaitMachine(ctx context.Context) error {
	for {
		changed := g.changes.Wait()
		switch m := g.a.state.status(g.cfg.MachineStallAfter); g.a.state.phase() {
		case phaseRunning:
			return nil
		case phaseDown, phaseStopped:
			return engine.ErrMachineDown.Because("the machine does not come up with the new state: %s", m.Err)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return engine.ErrDeadline.Because("the machine has not caught up yet: %v", ctx.Err())
		}
	}
}

// restartMachine closes the machine, so that the applier starts a new machine. The new
// machine starts from the newest snapshot, even if it has newer data of its own on disk,
// and nothing remains of what the old one has said.
// Only the applier's goroutine may call it.
func (a *applier) restartMachine() {
	a.discardOutputs()
	a.closeMachine()
	if !a.aside.Load() {
		a.state.set(phaseStarting, nil)
	}
	a.reloadAt, a.ignoreMachineData = time.Time{}, true
}
