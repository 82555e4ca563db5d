package journal

import (
	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Bounds of one write.
const (
	writeBytesMax = 8 << 20
	writeBufsMax  = 1000     // below the kernel's limit of 1024 (IOV_MAX)
	arenaMin      = 64 << 10 // room for headers, padding and small bodies; doubled when it was too small
	arenaMax      = 1 << 20  // the largest size after doubling
	copyBelow     = 2048     // smaller bodies are copied, to have fewer buffers
)

// batch builds one vectored write: a mark and the records after it, padded to the end
// of a block. It is reused. Large bodies are referenced, not copied, so they must not
// change before the next call of begin.
type batch struct {
	seed       uint64
	pos        uint64 // position of the mark
	next       uint64 // position of the next record
	tail       tail
	boot       uint64
	arena      []byte // must not be reallocated during a batch: bufs points into it
	arenaFull  bool   // arena was too small for the batch
	unbuffered int    // the bytes of arena from here on are not in bufs yet
	bufs       [][]byte
	recs       []rec
}

// begin starts a batch with its mark.
func (b *batch) begin(m mark) {
	if size := cap(b.arena); size == 0 || b.arenaFull && size < arenaMax {
		b.arena = make([]byte, 0, max(arenaMin, 2*size))
	}
	b.arenaFull = false
	clear(b.bufs)
	b.pos, b.next, b.tail, b.boot = m.pos, m.pos+markSize, m.before, m.boot
	b.arena, b.unbuffered, b.bufs, b.recs = appendMark(b.arena[:0], &m, b.seed), 0, b.bufs[:0], b.recs[:0]
}

// fits reports whether the entry can be added. The room is the number of bytes from the
// beginning of the batch to the end of the segment. The first entry of a batch may
// exceed the limits of a write, but not the segment.
func (b *batch) fits(e *vsr.Entry, room uint64) bool {
	whole := roundUp(b.next+recordSize(len(e.Body)), block) - b.pos
	switch {
	case whole > room:
		return false
	case len(b.recs) == 0:
		return true
	}
	small := frameHead + align
	if len(e.Body) < copyBelow {
		small += len(e.Body)
	}
	b.arenaFull = len(b.arena)+small+block > cap(b.arena)
	return !b.arenaFull && whole <= writeBytesMax && len(b.bufs)+4 <= writeBufsMax
}

func (b *batch) add(e *vsr.Entry) {
	p := prefix{pos: b.next, length: uint32(vsrwire.HeaderSize + len(e.Body)), op: e.Op, boot: uint32(b.boot), before: b.tail}
	b.arena = appendPrefix(b.arena, &p, b.seed)
	b.arena = vsrwire.AppendHeader(b.arena, &e.Header)
	if len(e.Body) < copyBelow {
		b.arena = append(b.arena, e.Body...)
	} else {
		b.flushArena()
		b.bufs = append(b.bufs, e.Body)
	}
	b.pad(p.size() - prefixSize - uint64(p.length))
	b.recs = append(b.recs, rec{pos: b.next, sum: e.Checksum, op: e.Op, size: uint32(len(e.Body))})
	b.next += p.size()
	b.tail.add(e.Op)
}

// flushArena appends the arena's new bytes to bufs, as one buffer.
func (b *batch) flushArena() {
	if b.unbuffered < len(b.arena) {
		b.bufs = append(b.bufs, b.arena[b.unbuffered:len(b.arena):len(b.arena)])
		b.unbuffered = len(b.arena)
	}
}

var zeros [block]byte

func (b *batch) pad(n uint64) { b.arena = append(b.arena, zeros[:n]...) }

// finish pads the last block, so that the kernel need not read it before writing. It
// returns the position after that block.
func (b *batch) finish() uint64 {
	end := roundUp(b.next, block)
	b.pad(end - b.next)
	b.flushArena()
	return end
}
