package replica

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// Propose executes a command and returns its result. Errors:
//   - did not happen: ErrNotLeader, ErrBusy, ErrHalted, ErrTooLarge, ErrDeadline,
//     ErrStopped, ErrWindow, ErrOutOfOrder
//   - may have happened: ErrMaybe (also when ctx ends after the command was sent),
//     ErrSessionExpired
//   - happened: ErrResultGone
func (g *Group) Propose(ctx context.Context, c service.Command) (r service.Receipt, err error) {
	// The caller waits in this function, and its receipt is copied only once. With hundreds of callers, a
	// stack has left the processor's cache when its goroutine wakes up, so each frame and each copy is costly.
	if err := g.checkCommand(ctx, &c); err != nil {
		return r, err
	}
	w := g.send(engine.KindCommand, &c)
	if w == nil {
		g.a.metrics.failed(engine.ErrBusy)
		return r, engine.ErrBusy
	}
	if ctx.Done() == nil {
		<-w.done // costs half as much as a select
	} else {
		g.await(ctx, w)
	}
	if r, err = w.receipt, w.err; err != nil {
		g.a.metrics.failed(err)
	}
	g.recycle(w)
	return r, err
}

// control proposes one of the framework's own entries and waits for the answer.
func (g *Group) control(ctx context.Context, body []byte) (service.Receipt, error) {
	if err := g.canPropose(ctx); err != nil {
		return service.Receipt{}, err
	}
	return g.controlUnchecked(ctx, body)
}

// controlUnchecked is like control, but also proposes while the machine is halted.
func (g *Group) controlUnchecked(ctx context.Context, body []byte) (service.Receipt, error) {
	w := g.send(engine.KindControl, &service.Command{Data: body})
	if w == nil {
		return service.Receipt{}, engine.ErrBusy
	}
	defer g.recycle(w)
	g.await(ctx, w)
	return w.receipt, w.err
}

// canPropose returns an error if this replica cannot propose anything now.
func (g *Group) canPropose(ctx context.Context) error {
	if g.closing.Load() {
		return engine.ErrStopped
	}
	if ctx.Err() != nil {
		return engine.ErrDeadline
	}
	return g.checkHalted()
}

func (g *Group) checkCommand(ctx context.Context, c *service.Command) error {
	if err := g.canPropose(ctx); err != nil {
		return err
	}
	if g.a.quarantined.Load() {
		return errHandingOver
	}
	if err := g.checkRenumbered(); err != nil {
		return err
	}
	if len(c.Data) > g.cfg.Limits.CommandBytes {
		return engine.ErrTooLarge.Because("command of %d bytes; this group takes up to %d (limits.command_bytes)", len(c.Data), g.cfg.Limits.CommandBytes)
	}
	if c.Session.ID != (service.SessionID{}) && c.Session.Seq == 0 {
		return engine.ErrInvalid.Because("sequence numbers of a session start at 1")
	}
	return nil
}

// call is one proposal whose caller blocks.
type call struct {
	done     chan struct{} // capacity 1
	err      error
	receipt  service.Receipt
	proposal [1]engine.Proposal // the memory of its Data may be left from an earlier call
}

func newCall() any { return &call{done: make(chan struct{}, 1)} }

func (c *call) complete(_ int, r service.Receipt, err error) {
	c.receipt, c.err = r, err
	c.done <- struct{}{}
}

// send proposes a command or a control entry. The call gets exactly one answer. It is nil if the queue is full.
func (g *Group) send(kind engine.Kind, c *service.Command) *call {
	n := encodedBytes(c)
	if n > reusedBytesMax && !g.a.pending.hasRoom(n) { // do not copy a large command only to refuse it
		g.a.metrics.full.Inc()
		return nil
	}
	now := g.cfg.Now()
	w := g.calls.Get().(*call)
	p := &w.proposal[0]
	if cap(p.Data) < n {
		p.Data = make([]byte, 0, n)
	}
	p.Kind, p.Data = kind, appendEntry(p.Data[:0], g.a.origin, now.UnixNano(), c)
	added, held := g.a.pending.add(w, now.Sub(g.a.openedAt), timesOf(c))
	if !added {
		g.a.metrics.full.Inc()
		g.recycle(w)
		return nil
	}
	if !held {
		g.consensus.propose(w.proposal[:])
	}
	return w
}

// await waits for the answer to a call. If ctx ends before, the answer is ErrMaybe.
func (g *Group) await(ctx context.Context, w *call) {
	select {
	case <-w.done:
	case <-ctx.Done():
		g.abandon(w.proposal[0].Ref, ctx.Err())
		<-w.done
	}
}

// abandon answers a command whose context has ended, unless the command has its answer already.
func (g *Group) abandon(ref uint64, why error) {
	if w, ok := g.a.pending.take(ref); ok {
		w.caller.complete(w.index, service.Receipt{}, engine.ErrMaybe.Because("no answer in time (%v): the command may have happened, or may yet", why))
	}
}

// recycle puts a call back into the pool, after it was answered or refused.
func (g *Group) recycle(w *call) {
	if p := &w.proposal[0]; w.err != nil || !g.copiesData || cap(p.Data) > reusedBytesMax {
		p.Data = nil // after an error, the engine may still hold the entry
	}
	w.receipt.Value, w.err = nil, nil
	g.calls.Put(w)
}

// reusedBytesMax is the length of the largest entry whose memory a later call reuses.
const reusedBytesMax = 4 << 10
