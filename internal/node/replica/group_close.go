package replica

import (
	"context"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

const (
	// closeDrain bounds each step of Close.
	closeDrain = 5 * time.Second
	// closeTransfer is how long Close waits for another leader, unless the election
	// timeout is longer. When a whole group stops, its last replica always waits this long,
	// because no other replica is left to lead. So the time is short.
	closeTransfer = time.Second
	// closeGrace bounds each step once the caller's context has ended.
	closeGrace = time.Second
	// CloseAgain bounds one attempt to close an engine whose storage hangs.
	CloseAgain = time.Minute
)

var errLeftBehind = errors.New("a call into the machine never returned; its goroutine is left behind")

// MarkDestroyed says that the whole group ends. Close then waits neither for commands nor for another leader,
// because the other replicas may be gone already.
func (g *Group) MarkDestroyed() { g.destroyed.Store(true) }

// Close hands leadership over, finishes the accepted commands and closes everything. If
// ctx ends earlier, everything that still runs is stopped at once, and waiting callers
// get ErrMaybe. If a call into the machine hangs, the goroutine of that call keeps
// running, and Close returns an error that says so.
func (g *Group) Close(ctx context.Context) error {
	if g.closing.Swap(true) {
		select {
		case <-g.closed:
			return nil
		case <-ctx.Done():
			return engine.ErrDeadline.Because("the replica is being closed: %v", ctx.Err())
		}
	}
	defer close(g.closed)
	g.a.valves.wake()
	g.stop()
	g.loops.Wait()
	if !g.destroyed.Load() {
		g.drain(ctx)
		g.logLastDigest(ctx)
		defer g.consensus.leave(ctx)() // also without another voter: this replica may be the next leader
		g.transferBeforeClose(ctx)
	}
	err := g.consensus.close(ctx)
	g.finishBatch(ctx)
	g.a.handle.On(life.Closed)
	g.a.cancel()
	g.a.queue.Notify()
	err = errors.Join(err, g.endApplier(ctx))
	g.a.pending.FailAll(engine.ErrMaybe.Because("the replica was closed before the command's result was known"))
	g.a.progress.End()
	g.unregister()
	g.changes.Raise()
	return err
}

// drain waits for the accepted commands; new ones are refused already.
func (g *Group) drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, closeDrain)
	defer cancel()
	select {
	case <-g.a.pending.Drained():
	case <-ctx.Done():
	}
}

// finishBatch lets a durable machine return what keys and consumers need. It would store the batch all the same, and the
// next start would have to load the snapshot (see package resultstore).
func (g *Group) finishBatch(ctx context.Context) {
	isNeeded := g.Usage().Keys > 0 || g.a.consumers.Load().Len() > 0
	if opened, _ := g.a.handle.OpenedAs(); !opened.Capabilities.Durable || !isNeeded || !g.a.life().IsSound() || g.destroyed.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, closeDrain)
	defer cancel()
	_ = g.a.progress.WaitAt(ctx, g.a.queue.Committed())
}

// transferBeforeClose hands leadership over, if there is another voter.
func (g *Group) transferBeforeClose(ctx context.Context) {
	s, l := g.leaderLoop.current()
	if l == nil || s.Membership.Voters() < 2 || !g.CanTransfer() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, max(closeTransfer, g.cfg.Election))
	defer cancel()
	if err := l.stepDown(ctx); err != nil {
		g.cfg.Logger.Warn("leadership was not handed over before closing", "err", err)
	}
}

// endApplier waits for the applier and the goroutines it started. If a call into the
// machine does not return, it closes the machine while it waits.
func (g *Group) endApplier(ctx context.Context) error {
	go func() {
		<-g.a.done
		g.a.captures.close()
		close(g.ended)
	}()
	if !AwaitEnd(ctx, g.a.done) {
		if h := g.a.handle.Detach(); h != nil {
			go func() { _ = h.Close() }() // this call may hang as well
		}
		if !AwaitEnd(ctx, g.a.done) {
			g.cfg.Logger.Error("close replica", "err", errLeftBehind)
			return errLeftBehind
		}
	}
	if !AwaitEnd(ctx, g.ended) {
		return errLeftBehind
	}
	return nil
}

// CloseWhole closes the replica and returns only when all its goroutines have ended,
// however long a call into its storage or machine takes. Until CloseWhole returns, no
// other replica may be opened on the same directory.
func (g *Group) CloseWhole() {
	ctx, cancel := context.WithTimeout(context.Background(), closeDrain)
	err := g.Close(ctx)
	cancel()
	for errors.Is(err, context.DeadlineExceeded) { // the engine still runs
		ctx, cancel := context.WithTimeout(context.Background(), CloseAgain)
		err = g.consensus.close(ctx)
		cancel()
	}
	<-g.ended
}

// AwaitEnd waits until the channel "done" is closed, for at most closeDrain. Once ctx has
// ended, it waits for at most closeGrace. It returns false if done is still open then.
func AwaitEnd(ctx context.Context, done <-chan struct{}) bool {
	t := time.NewTimer(closeDrain)
	defer t.Stop()
	over := ctx.Done()
	for {
		select {
		case <-done:
			return true
		case <-t.C:
			return false
		case <-over:
			over = nil
			t.Reset(closeGrace)
		}
	}
}
