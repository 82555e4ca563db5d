package replica

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// tail keeps the newest applied commands for subscribers, up to a number of bytes. For
// each batch the applier copies only slice headers. A subscriber that is too slow misses
// commands, but does not slow down the replica.
//
// The commands are kept in blocks, and the oldest block is dropped as a whole. So the applier
// neither reads nor moves old entries, which have left the processor's cache.
//
// Invariants: no block is empty. The numbers of the entries have no gaps; a skipped command is an entry
// with skippedTime. The field "next" is the number of the next command, 0 if nothing was
// applied yet.
type tail struct {
	mu     sync.Mutex
	max    int
	bytes  int
	blocks []tailBlock
	spare  []fsm.Entry // memory for the next block
	next   uint64
	// The command after the newest recovery would have had the number jumpedFrom, and has jumpedTo.
	jumpedFrom, jumpedTo uint64
}

type tailBlock struct {
	entries []fsm.Entry
	bytes   int
}

// tailBlocks is the number of blocks in a full tail, if its commands are small. A block with
// several commands has at most that part of the tail's bytes.
const tailBlocks = 64

const skippedTime = math.MinInt64

func newTail(maxBytes int) *tail { return &tail{max: maxBytes} }

func (t *tail) add(es []fsm.Entry) {
	if len(es) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	// After a machine was lost, the replica replays commands that are already in the tail.
	for t.next != 0 && len(es) > 0 && es[0].Index < t.next {
		es = es[1:]
	}
	if len(es) == 0 {
		return
	}
	if es[0].Index > t.next {
		t.drop() // a snapshot has replaced the commands between the tail's last entry and es[0]
	}
	t.push(es)
}

// push appends entries, and drops the oldest blocks if the tail is too large. The caller holds mu.
func (t *tail) push(es []fsm.Entry) {
	t.next = es[len(es)-1].Index + 1
	for len(es) > 0 {
		if len(t.blocks) == 0 {
			t.addBlock()
		}
		b := &t.blocks[len(t.blocks)-1]
		before := b.bytes
		es = b.fill(es, t.max/tailBlocks)
		t.bytes += b.bytes - before
		for t.bytes > t.max && len(t.blocks) > 0 {
			t.dropOldest()
		}
		if len(es) > 0 {
			t.addBlock()
		}
	}
}

// fill adds the first entries that fit into the block, and returns the others. An empty block takes at least one.
func (b *tailBlock) fill(es []fsm.Entry, maxBytes int) (rest []fsm.Entry) {
	n := 0
	for ; n < len(es); n++ {
		size := len(es[n].Data) + service.EntryOverhead
		if b.bytes > 0 && b.bytes+size > maxBytes {
			break
		}
		b.bytes += size
	}
	b.entries = append(b.entries, es[:n]...)
	return es[n:]
}

func (t *tail) addBlock() {
	t.blocks, t.spare = append(t.blocks, tailBlock{entries: t.spare}), nil
}

func (t *tail) dropOldest() {
	b := t.blocks[0]
	clear(b.entries)
	t.blocks, t.bytes, t.spare = slices.Delete(t.blocks, 0, 1), t.bytes-b.bytes, b.entries[:0]
}

// charge counts the bytes of entries that were not executed. The tail does not keep these entries, but
// they may share an array with commands that it keeps, such as the message that brought them.
func (t *tail) charge(bytes int) {
	if bytes == 0 {
		return
	}
	t.mu.Lock()
	if len(t.blocks) > 0 {
		t.blocks[len(t.blocks)-1].bytes += bytes
		t.bytes += bytes
	}
	t.mu.Unlock()
	t.trim(t.max)
}

// trim drops the oldest blocks until the others have at most so many bytes.
func (t *tail) trim(bytes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.bytes > bytes && len(t.blocks) > 0 {
		t.dropOldest()
	}
}

// skip adds an entry for a command that was not executed. Subscribers do not get it.
func (t *tail) skip(number uint64) { t.add([]fsm.Entry{{Index: number, Time: skippedTime}}) }

// clear drops all entries. It is called when a restore begins another history, whose numbers mean
// other commands.
func (t *tail) clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.drop()
	t.next = 0
}

// jump records that the next command gets another number (see numbers.go).
func (t *tail) jump(from, to uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.jumpedFrom, t.jumpedTo = from, to
}

// pastJump returns the number of the command that a subscriber expects under the given number.
func (t *tail) pastJump(next uint64) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if next == t.jumpedFrom {
		return t.jumpedTo
	}
	return next
}

func (t *tail) drop() { t.blocks, t.bytes = nil, 0 }

// from fills the buffer with entries, beginning with the command of the given number. If
// the command is no longer kept, the result "oldest" is the first number that is still kept.
func (t *tail) from(want uint64, buf []service.TailEntry) (n int, oldest uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if want >= t.next {
		return 0, 0
	}
	oldest = t.next
	if len(t.blocks) > 0 {
		oldest = t.blocks[0].entries[0].Index
	}
	if want < oldest {
		return 0, oldest
	}
	after := sort.Search(len(t.blocks), func(i int) bool { return t.blocks[i].entries[0].Index > want })
	kept := t.blocks[after-1].entries
	kept = kept[want-kept[0].Index:]
	for n < min(len(buf), len(kept)) {
		e := &kept[n]
		buf[n] = service.TailEntry{Number: e.Index, Data: e.Data}
		if e.Time != skippedTime {
			buf[n].Time = time.Unix(0, e.Time)
		}
		n++
	}
	return n, 0
}

// newest returns up to n of the last commands that were executed, in their order.
func (t *tail) newest(n int) (all []fsm.Entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, b := range slices.Backward(t.blocks) {
		for i := len(b.entries) - 1; i >= 0 && len(all) < n; i-- {
			if b.entries[i].Time != skippedTime {
				all = append(all, b.entries[i])
			}
		}
	}
	slices.Reverse(all)
	return all
}

const tailBurst = 256

// TailFrom passes the applied commands to a function, beginning with the given one (see
// service.Follower).
func (g *Group) TailFrom(ctx context.Context, from service.Token, each func(service.TailEntry) error) error {
	now, err := g.lookout.enter(ctx, from)
	if err != nil {
		return err
	}
	history, next := now.History, cmp.Or(from.Number, now.Number+1)
	hasNext := func(t service.Token) bool { return t.History != history || t.Number >= next }
	buf := make([]service.TailEntry, tailBurst)
	for started := false; ; started = true {
		n, oldest := g.a.tail.from(next, buf)
		if to := g.a.tail.pastJump(next); to != next {
			next = to
			n, oldest = g.a.tail.from(next, buf)
		}
		// Compare the histories only after the entries have been read. A restore publishes its
		// history before any later command is executed. So if buf has entries from after a
		// restore, the comparison notices the restore.
		switch h, begunAt := g.a.progress.historyStart(); {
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
				return onlyHere(err)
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
