package replica

import (
	"context"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// ProposeAsync proposes many commands. It calls the given function once for each command,
// from any goroutine. The function must not block. If the queue is full for one command,
// the later commands are refused too, so that no command overtakes another.
func (g *Group) ProposeAsync(ctx context.Context, cs []service.Command, done func(i int, r service.Receipt, err error)) {
	w := &asyncCall{done: done, metrics: g.a.metrics}
	w.open.Store(int64(len(cs)) + 1)
	batch := g.enqueueAll(ctx, cs, w)
	if len(batch) > 0 {
		if ctx.Done() != nil {
			w.refs = make([]uint64, len(batch))
			for i := range batch {
				w.refs[i] = batch[i].Ref
			}
			w.stop = context.AfterFunc(ctx, func() {
				for _, ref := range w.refs {
					g.abandon(ref, ctx.Err())
				}
			})
		}
		g.a.pending.gate.propose(g.consensus, batch)
	}
	w.finish(1) // only after w.stop is set, because the last answer calls w.stop
}

// enqueueAll registers the caller for all commands at once and encodes them. Refused
// commands are answered with their error.
func (g *Group) enqueueAll(ctx context.Context, cs []service.Command, w *asyncCall) []engine.Proposal {
	refused := make(map[int]error)
	for i := range cs {
		if err := g.checkCommand(ctx, &cs[i]); err != nil {
			refused[i] = err
		}
	}
	now := g.cfg.Now()
	began := now.Sub(g.a.openedAt)
	batch := make([]engine.Proposal, 0, len(cs))
	places := make([]int, 0, len(cs))
	bytes := 0
	p := g.a.pending
	full := false
	p.mu.Lock()
	for i := range cs {
		if refused[i] != nil {
			continue
		}
		n := encodedBytes(&cs[i])
		var ref uint64
		if !full {
			ref = p.addLocked(w, i, n, began, timesOf(&cs[i]))
		}
		if full = ref == 0; full {
			g.a.metrics.full.Inc()
			refused[i] = engine.ErrBusy
			continue
		}
		bytes += n
		batch = append(batch, engine.Proposal{Kind: engine.KindCommand, Ref: ref})
		places = append(places, i)
	}
	p.mu.Unlock()
	room := entryRoom{left: bytes}
	for k, i := range places {
		batch[k].Data = appendEntry(room.take(encodedBytes(&cs[i])), g.a.origin, now.UnixNano(), &cs[i])
		setRef(batch[k].Data, batch[k].Ref)
	}
	for i, err := range refused {
		w.complete(i, service.Receipt{}, err)
	}
	return batch
}

// entryRoom allocates memory for the entries of a batch, in pieces that several entries
// share. The pieces are small, because a piece stays in memory as long as one of its
// entries is in use.
type entryRoom struct {
	left  int
	piece []byte
}

const entryPieceBytes = 16 << 10

func (r *entryRoom) take(n int) []byte {
	if n > len(r.piece) {
		if n > entryPieceBytes/4 {
			r.left -= n
			return make([]byte, 0, n)
		}
		r.piece = make([]byte, max(n, min(r.left, entryPieceBytes)))
	}
	r.left -= n
	p := r.piece[:0:n]
	r.piece = r.piece[n:]
	return p
}

// asyncCall is one call of ProposeAsync.
type asyncCall struct {
	done    func(i int, r service.Receipt, err error)
	metrics *groupMetrics
	open    atomic.Int64 // commands not answered yet, plus one for the call itself
	refs    []uint64
	stop    func() bool // unregisters from the context; may be nil
}

func (c *asyncCall) complete(i int, r service.Receipt, err error) {
	if err != nil {
		c.metrics.failed(err)
	}
	c.done(i, r, err)
	c.finish(1)
}

// finish counts answers. After the last answer it unregisters the call from the context,
// because a context that lives long would keep the call in memory.
func (c *asyncCall) finish(n int) {
	if c.open.Add(int64(-n)) == 0 && c.stop != nil {
		c.stop()
	}
}
