package replica

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// A skip fails no read, and no read sees what a skipped command did before it threw. So in a group that skips, a
// result waits for the end of the batch that the state machine is executing. If that ends in a skip, the next state machine
// is asked.

// postponedReads counts the reads that wait for the next state machine, or for its result.
type postponedReads struct {
	count atomic.Int64
	none  chan struct{} // buffers one signal that the count has fallen to 0
}

// await waits a limited time until no read is postponed.
func (p *postponedReads) await(ctx context.Context, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for p.count.Load() > 0 && ctx.Err() == nil {
		select {
		case <-p.none:
		case <-ctx.Done():
		}
	}
}

// passUnlessTainted is question.pass for a group that skips. It does not block.
func (q *question) passUnlessTainted(k int, value []byte, err error) {
	b := q.b
	settle := func() {
		if q.machine.IsTainted() {
			b.askNextMachine(q.read(k))
		} else {
			q.reply(k, value, err)
		}
	}
	ended := b.g.a.handle.EndOfCall()
	if ended == nil {
		settle()
		return
	}
	go func() {
		select {
		case <-ended:
			settle()
		case <-b.ctx.Done():
			q.reply(k, nil, engine.ErrDeadline.Because("the machine has not finished its commands in time: %v", b.ctx.Err()))
		}
	}()
}

// only returns a batch of the i-th query, for a goroutine of its own.
func (b *readBatch) only(i int) *readBatch {
	return &readBatch{g: b.g, ctx: b.ctx, reads: b.reads[i : i+1], mayBlock: true,
		done: func(_ int, a service.Answer, err error) { b.done(i, a, err) }}
}

// askNextMachine asks the i-th query when the state machine of a skip has loaded its state. It does not block.
func (b *readBatch) askNextMachine(i int) {
	p := &b.g.a.postponed
	p.count.Add(1)
	alone := &readBatch{g: b.g, ctx: b.ctx, reads: b.reads[i : i+1], mayBlock: true, done: func(_ int, a service.Answer, err error) {
		if p.count.Add(-1) == 0 {
			notify.Poke(p.none)
		}
		b.done(i, a, err)
	}}
	go func() {
		if err := b.g.a.handle.AwaitLoaded(b.ctx); err != nil {
			alone.fail(engine.ErrDeadline.Because("the machine is still starting again, to skip a command: %v", err))
			return
		}
		alone.ask()
	}()
}
