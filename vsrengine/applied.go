package vsrengine

import (
	"fmt"
	"slices"
	"sort"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/lull"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// applied holds the entries that were announced to the host, so that the host can read
// them again. In memory mode all bodies stay in memory. If the log is on disk, only the
// newest bodies stay in memory, up to a limit, and fewer when writes become rare. Older bodies are read from the journal.
//
// The mutex mu guards the field "first" and all fields after it.
type applied struct {
	mu      sync.Mutex
	max     int         // limit for the field "bytes"; 0: no limit
	short   func() bool // the node is short of memory; may be nil
	lull    lull.Watch
	read    func([]vsr.Entry) (int, error)
	first   vsr.Op       // the op of items[0], or the next op if there are no items
	items   []appliedOp  // the announced ops, in order and without gaps
	warm    int          // number of items whose bodies are only in the journal; items[warm:] have theirs in memory
	bytes   int          // size of the bodies in memory
	start   vsr.Position // position of the last command before items[0]
	through vsr.Position // position of the last command that was announced, or that is in the newest installed snapshot
}

type appliedOp struct {
	body []byte
	sum  vsr.Checksum
	view vsr.View
	next vsr.Position // position of the first command after this op; never less than that of the previous op
	size uint32
	kind vsr.EntryKind
}

// warmBytes is the limit for the bodies that stay in memory. It is large enough that a
// host that is only a little behind causes no disk reads.
const warmBytes = 16 << 20

// restart empties the list. The next entry to be added follows the snapshot at the
// given op.
func (a *applied) restart(op vsr.Op, next vsr.Position) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.first, a.items, a.warm, a.bytes = op+1, nil, 0, 0
	a.start, a.through = next-1, max(a.through, next-1)
}

// add appends entries, in order. If an entry comes without its body, that body and all
// earlier bodies are read from the journal when they are needed.
func (a *applied) add(entries []vsr.Entry) {
	a.mu.Lock()
	defer a.mu.Unlock()
	added := 0
	for i := range entries {
		e := &entries[i]
		if e.Op < a.first+vsr.Op(len(a.items)) {
			continue // known already: after a repair, the core outputs entries again
		}
		a.items = append(a.items, appliedOp{body: e.Body, sum: e.Checksum, view: e.View, next: e.Next(), size: e.Size, kind: e.Kind})
		a.bytes += len(e.Body)
		added += len(e.Body)
		a.through = max(a.through, e.Next()-1)
		if e.InJournal() {
			a.warm, a.bytes = len(a.items), 0
		}
	}
	keep := a.max
	if a.short != nil && a.short() {
		keep = 0
	}
	a.dropBodies(keep)
	a.lull.Add(added, a)
}

// Shrink is called in a lull.
func (a *applied) Shrink() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.dropBodies(lull.KeepBytes)
}

// dropBodies leaves at most so many bytes in memory, unless there is no other copy. The caller holds mu.
func (a *applied) dropBodies(keep int) {
	for a.max > 0 && a.bytes > keep && a.warm < len(a.items) {
		x := &a.items[a.warm]
		a.bytes -= len(x.body)
		x.body = nil
		a.warm++
	}
}

// trim drops the ops below the given one.
func (a *applied) trim(first vsr.Op) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if first <= a.first {
		return
	}
	n := min(int(first-a.first), len(a.items))
	if n == 0 {
		return
	}
	a.start = a.items[n-1].next - 1
	for i := range n {
		if i >= a.warm {
			a.bytes -= len(a.items[i].body)
		}
	}
	if left := a.items[n:]; cap(a.items) > 4*len(left) {
		a.items = slices.Clone(left) // release the memory
	} else {
		copy(a.items, left)
		clear(a.items[len(left):])
		a.items = a.items[:len(left)]
	}
	a.warm, a.first = max(0, a.warm-n), a.first+vsr.Op(n)
}

// last returns the last announced op. If none was announced after the newest snapshot,
// it returns the op of that snapshot.
func (a *applied) last() vsr.Op {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.first + vsr.Op(len(a.items)) - 1
}

func (a *applied) position() vsr.Position {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.through
}

// oldest is the position of the first command that can still be read.
func (a *applied) oldest() vsr.Position {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.start + 1
}

// opOf returns the first op that has a command at or after a position, or else the next op.
func (a *applied) opOf(at vsr.Position) vsr.Op {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.first + vsr.Op(sort.Search(len(a.items), func(i int) bool { return a.items[i].next > at }))
}

// opsAt returns all ops that end at the given position, in descending order. The lowest
// of them is the batch whose last command has this position. The others contain no
// commands. opsAt returns false if the position is within a batch.
func (a *applied) opsAt(at vsr.Position) (ops []vsr.Op, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	i := sort.Search(len(a.items), func(i int) bool { return a.items[i].next > at+1 })
	for i--; i >= 0 && a.items[i].next == at+1; i-- {
		ops = append(ops, a.first+vsr.Op(i))
	}
	return ops, len(ops) > 0
}

// entries implements engine.Engine's Entries. It returns whole batches. A host that has
// applied them is therefore always between two batches.
func (a *applied) entries(from engine.Position, maxBytes int) ([]engine.Entry, engine.Position, error) {
	run, through, err := a.run(max(vsr.Position(from), 1), maxBytes)
	if err != nil {
		return nil, 0, err
	}
	if n, err := a.read(run); err != nil && n == 0 {
		if gone := a.compacted(vsr.Position(from)); gone != nil {
			return nil, 0, gone
		}
		return nil, 0, fmt.Errorf("entry at position %d: %w", from, err)
	} else if n < len(run) {
		run = run[:n]
		through = run[n-1].Next() - 1
	}
	var out []engine.Entry
	for i := range run {
		if out, err = unbatch(&run[i], out); err != nil {
			return nil, 0, err
		}
	}
	for len(out) > 0 && out[0].Position < from {
		out = out[1:]
	}
	return out, engine.Position(through), nil
}

func (a *applied) compacted(from vsr.Position) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if from <= a.start {
		return &engine.CompactedError{Oldest: engine.Position(a.start + 1)}
	}
	return nil
}

// run returns batches, beginning with the one that contains the command at the given
// position. Their bodies may still have to be read from the journal.
func (a *applied) run(from vsr.Position, maxBytes int) (run []vsr.Entry, through vsr.Position, err error) {
	if err := a.compacted(from); err != nil {
		return nil, 0, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	i := sort.Search(len(a.items), func(i int) bool { return a.items[i].next > from })
	bytes := 0
	for ; i < len(a.items); i++ {
		x := &a.items[i]
		if bytes += int(x.size); len(run) > 0 && bytes > maxBytes {
			return run, run[len(run)-1].Next() - 1, nil
		}
		begin := a.start + 1
		if i > 0 {
			begin = a.items[i-1].next
		}
		run = append(run, vsr.Entry{Body: x.body, Header: vsr.Header{
			Op: a.first + vsr.Op(i), Checksum: x.sum, View: x.view, First: begin, Count: uint32(x.next - begin), Size: x.size, Kind: x.kind,
		}})
	}
	return run, a.through, nil
}
