package journallog

import (
	"time"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// raft reads its log entry by entry, and the journal reads from the disk, not from the page cache. So
// each read also fetches the entries that follow. Several readers may be at different places of the log:
// the machine, and each follower that catches up. So there is a window for each of them.
const (
	readAheadMin = 64   // entries in a reader's first window
	readAheadMax = 4096 // the journal also limits a read to about 1 MiB
	windowsMax   = 8
	// windowsFor is how long the windows are kept after the last read from the disk. A follower that has
	// caught up usually leaves a part of its window unused.
	windowsFor = 2 * time.Second
)

// readAhead holds the entries that were read from the disk before raft has asked for them.
type readAhead struct {
	windows [windowsMax]window
	uses    uint64 // counts the uses of all windows
}

// window is the result of one read.
type window struct {
	entries []vsr.Entry // nil after the last one was taken
	end     uint64      // the index after the last entry
	size    int         // how many entries were read
	usedAt  uint64      // value of readAhead.uses
}

// take returns the entry with this index and checksum, or nil if no window has it.
func (r *readAhead) take(index uint64, sum vsr.Checksum) *vsr.Entry {
	for i := range r.windows {
		w := &r.windows[i]
		if index >= w.end || w.end-index > uint64(len(w.entries)) {
			continue
		}
		e := &w.entries[len(w.entries)-int(w.end-index)]
		if e.Checksum != sum {
			continue
		}
		r.use(w, index)
		return e
	}
	return nil
}

// use records that a reader has taken an entry of a window.
func (r *readAhead) use(w *window, index uint64) {
	r.uses++
	if w.usedAt = r.uses; index+1 == w.end {
		w.entries = nil
	}
}

// wanted returns how many entries to read from an index on. The number doubles while a reader goes on.
func (r *readAhead) wanted(index uint64) int {
	if w := r.before(index); w.end == index {
		return min(max(2*w.size, readAheadMin), readAheadMax)
	}
	return readAheadMin
}

// keep stores the result of a read, whose first entry the reader has taken.
func (r *readAhead) keep(entries []vsr.Entry) {
	first := uint64(entries[0].Op)
	w := r.before(first)
	*w = window{entries: entries, end: first + uint64(len(entries)), size: len(entries)}
	r.use(w, first)
}

// before returns the window that ends before an index, or else the one that was used least recently.
func (r *readAhead) before(index uint64) *window {
	oldest := &r.windows[0]
	for i := range r.windows {
		w := &r.windows[i]
		if w.end == index {
			return w
		}
		if w.usedAt < oldest.usedAt {
			oldest = w
		}
	}
	return oldest
}
