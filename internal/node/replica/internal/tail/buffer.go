package tail

import (
	"errors"
	"math"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// Buffer keeps the newest applied commands for subscribers, up to a number of bytes. For
// each batch the applier copies only slice headers. A subscriber that is too slow misses
// commands, but does not slow down the replica.
//
// The commands are kept in blocks, and the oldest block is dropped as a whole. So the applier
// neither reads nor moves old entries, which have left the processor's cache.
//
// Invariants: no block is empty. The numbers of the entries have no gaps; a skipped command is an entry
// with skippedTime. The field "next" is the number of the next command, 0 if nothing was
// applied yet.
type Buffer struct {
	mu     sync.Mutex
	max    int
	bytes  int
	blocks []block
	spare  []fsm.Entry // memory for the next block
	next   uint64
	// The command after the newest recovery would have had the number jumpedFrom, and has jumpedTo.
	jumpedFrom, jumpedTo uint64
	first                uint64 // the number of the group's first command, if that is known and not 1
}

type block struct {
	entries []fsm.Entry
	bytes   int
}

// tailBlocks is the number of blocks in a full tail, if its commands are small. A block with
// several commands has at most that part of the tail's bytes.
const tailBlocks = 64

const skippedTime = math.MinInt64

// New returns a buffer for so many bytes.
func New(maxBytes int) *Buffer { return &Buffer{max: maxBytes} }

// Add appends executed commands, except those that it has had.
func (t *Buffer) Add(es []fsm.Entry) {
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
func (t *Buffer) push(es []fsm.Entry) {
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
func (b *block) fill(es []fsm.Entry, maxBytes int) (rest []fsm.Entry) {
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

func (t *Buffer) addBlock() {
	t.blocks, t.spare = append(t.blocks, block{entries: t.spare}), nil
}

func (t *Buffer) dropOldest() {
	b := t.blocks[0]
	clear(b.entries)
	t.blocks, t.bytes, t.spare = slices.Delete(t.blocks, 0, 1), t.bytes-b.bytes, b.entries[:0]
}

// Charge counts the bytes of entries that were not executed. The tail does not keep these entries, but
// they may share an array with commands that it keeps, such as the message that brought them.
func (t *Buffer) Charge(bytes int) {
	if bytes == 0 {
		return
	}
	t.mu.Lock()
	if len(t.blocks) > 0 {
		t.blocks[len(t.blocks)-1].bytes += bytes
		t.bytes += bytes
	}
	t.mu.Unlock()
	t.Trim(t.max)
}

// Trim drops the oldest blocks until the others have at most so many bytes.
func (t *Buffer) Trim(bytes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.bytes > bytes && len(t.blocks) > 0 {
		t.dropOldest()
	}
}

// DropThrough drops the commands up to a number.
func (t *Buffer) DropThrough(number uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.blocks) > 0 && t.blocks[0].entries[0].Index <= number {
		b := &t.blocks[0]
		n := number - b.entries[0].Index + 1
		if n >= uint64(len(b.entries)) {
			t.dropOldest()
			continue
		}
		b.entries = slices.Delete(b.entries, 0, int(n)) // their bytes count on, since the others may share an array with them
	}
}

// Skip adds an entry for a command that was not executed. Subscribers do not get it.
func (t *Buffer) Skip(number uint64) { t.Add([]fsm.Entry{{Index: number, Time: skippedTime}}) }

// Clear drops all entries. It is called when a restore begins another history, whose numbers mean
// other commands.
func (t *Buffer) Clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.drop()
	t.next = 0
}

// Jump records that the next command gets another number (see numbers.go in package replica).
func (t *Buffer) Jump(from, to uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.jumpedFrom, t.jumpedTo = from, to
}

// BeginAt records that the group's first command has another number than 1.
func (t *Buffer) BeginAt(number uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.first = number
}

// BeforeJump returns the number of the last command before the newest jump, or nil if there was none.
func (t *Buffer) BeforeJump() *uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.jumpedFrom == 0 {
		return nil
	}
	return new(t.jumpedFrom - 1)
}

// PastJump returns the number of the command that a subscriber expects under the given number.
func (t *Buffer) PastJump(next uint64) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if next == t.jumpedFrom {
		return t.jumpedTo
	}
	if next == 1 {
		return max(next, t.first)
	}
	return next
}

func (t *Buffer) drop() { t.blocks, t.bytes = nil, 0 }

// From fills the buffer with entries, beginning with the command of the given number. If
// the command is no longer kept, the result "oldest" is the first number that is still kept.
func (t *Buffer) From(want uint64, buf []service.TailEntry) (n int, oldest uint64) {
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

// Newest returns up to n of the last commands that were executed, in their order.
func (t *Buffer) Newest(n int) (all []fsm.Entry) {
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

// Verify returns the first invariant of Buffer that does not hold, or nil. It looks only at the ends of each block.
func (t *Buffer) Verify() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	next, bytes := t.next, 0
	for _, b := range slices.Backward(t.blocks) {
		n := uint64(len(b.entries))
		if n == 0 || b.entries[n-1].Index != next-1 || b.entries[0].Index != next-n {
			return errors.New("a block is empty, or the numbers have a gap")
		}
		next, bytes = next-n, bytes+b.bytes
	}
	if bytes != t.bytes {
		return errors.New("the bytes are miscounted")
	}
	return nil
}
