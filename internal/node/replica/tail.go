package replica

import (
	"cmp"
	"context"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

const tailBurst = 256

// TailFrom passes the applied commands to a function, beginning with the given one (see
// service.Service.TailFrom).
func (g *Group) TailFrom(ctx context.Context, from service.Token, each func(service.TailEntry) error) error {
	ctx = Staying(ctx) // not every tail can go on at another replica
	now, err := g.lookout.enter(ctx, from)
	if err != nil {
		return err
	}
	history, next := now.History, cmp.Or(from.Number, now.Number+1)
	hasNext := func(t service.Token) bool { return t.History != history || t.Number >= next }
	buf := make([]service.TailEntry, tailBurst)
	for started := false; ; started = true {
		n, oldest := g.a.tail.From(next, buf)
		if to := g.a.tail.PastJump(next); to != next {
			next = to
			n, oldest = g.a.tail.From(next, buf)
		}
		// Compare the histories only after the entries have been read. A restore publishes its
		// history before any later command is executed. So if buf has entries from after a
		// restore, the comparison notices the restore.
		switch h, begunAt := g.a.progress.HistoryStart(); {
		case h != history:
			return service.HistoryEnded(g.cfg.Identity.Name)
		case n == 0 && oldest == 0 && next <= now.Number: // only a snapshot has the command
			oldest = now.Number + 1
		case next <= begunAt: // the tail may still have commands of an earlier history
			oldest = max(oldest, begunAt+1)
		}
		if oldest > 0 {
			return tailGone(next, oldest, started)
		}
		for i := range n {
			if buf[i].Time.IsZero() {
				continue
			}
			buf[i].History = history
			if err := each(buf[i]); err != nil {
				return err
			}
		}
		clear(buf[:n])
		next += uint64(n)
		if now, err = g.lookout.awaitState(ctx, hasNext); err != nil {
			if errors.Is(err, engine.ErrNotLeader) && (from.Number == 0 || from.History != history) { // another replica would begin elsewhere
				return life.OnlyHere(err)
			}
			return err
		}
	}
}

// tailGone is the error for a subscriber whose next command is no longer kept.
func tailGone(next, oldest uint64, started bool) error {
	if started {
		e := engine.ErrBusy.Because("this subscriber was too slow and has missed commands from %d on; the oldest kept is %d", next, oldest)
		e.Index = next
		return e
	}
	e := engine.ErrCompacted.Because("command %d is no longer kept; the oldest kept is %d", next, oldest)
	e.Index = oldest
	return e
}
