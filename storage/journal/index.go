package journal

import (
	"maps"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// index finds the records of the log by number and by op. It consists of pages, so that
// it grows without copying.
//
// Invariants: first <= next. The pages hold the records with the numbers from first to
// next-1. The oldest one is in pages[0]. For each op, heads holds the number of its newest
// record, plus 1. That record may have been trimmed.
type index struct {
	first, next uint64
	pages       []*[pageLen]rec
	heads       map[uint64]*[pageLen]uint64 // the key is op / pageLen; a 0 in the array means that the op has no record
	damaged     map[uint64]*damagedRecord   // unreadable records, by number
}

const pageLen = 4096

// rec is the index entry of a log record.
type rec struct {
	pos  uint64
	sum  vsr.Checksum // 0: unknown
	op   vsr.Op       // 0: unknown
	size uint32       // of the body
	back uint32       // distance to the previous record of the same op, in records; 0: none
}

// damagedRecord is the state of a record that cannot be read.
type damagedRecord struct {
	reported bool // the protocol core knows of the damage, so this record may be deleted once the log is repaired
	healed   bool // the log is repaired, and does not need this record any more
}

func newIndex(first uint64) *index {
	return &index{first: first, next: first, heads: map[uint64]*[pageLen]uint64{}, damaged: map[uint64]*damagedRecord{}}
}

func (x *index) at(seq uint64) *rec { return &x.pages[seq/pageLen-x.first/pageLen][seq%pageLen] }

// contains reports whether the record is still in the log.
func (x *index) contains(seq uint64) bool { return seq >= x.first && seq < x.next }

// end is the position after the body.
func (r *rec) end() uint64 { return r.pos + frameHead + uint64(r.size) }

func (x *index) add(r rec) {
	seq := x.next
	if seq/pageLen-x.first/pageLen == uint64(len(x.pages)) {
		x.pages = append(x.pages, new([pageLen]rec))
	}
	x.next++
	if r.op != 0 {
		h := x.head(r.op)
		if before := *h; before > x.first && seq-(before-1) < 1<<32 {
			r.back = uint32(seq - (before - 1))
		}
		*h = seq + 1
	}
	*x.at(seq) = r
}

func (x *index) head(op vsr.Op) *uint64 {
	p := x.heads[uint64(op)/pageLen]
	if p == nil {
		p = new([pageLen]uint64)
		x.heads[uint64(op)/pageLen] = p
	}
	return &p[uint64(op)%pageLen]
}

// newest returns the newest record of an op.
func (x *index) newest(op vsr.Op) (seq uint64, ok bool) {
	p := x.heads[uint64(op)/pageLen]
	if p == nil {
		return 0, false
	}
	seq = p[uint64(op)%pageLen] - 1 // 1<<64-1 if there is no record; x.contains is then false
	return seq, x.contains(seq)
}

// older returns the previous record of the same op.
func (x *index) older(seq uint64) (uint64, bool) {
	back := uint64(x.at(seq).back)
	return seq - back, back != 0 && x.contains(seq-back)
}

// find returns the newest readable record of an entry. It also reports whether the
// entry has unreadable records that are newer.
func (x *index) find(op vsr.Op, sum vsr.Checksum) (seq uint64, ok, damaged bool) {
	for seq, ok = x.newest(op); ok; seq, ok = x.older(seq) {
		r := x.at(seq)
		if r.sum != sum {
			continue
		}
		if x.damaged[seq] == nil {
			return seq, true, damaged
		}
		damaged = true
	}
	return 0, false, damaged
}

// trim forgets the records below a number. It also deletes the pages of x.heads that
// name only trimmed records.
func (x *index) trim(seq uint64) {
	seq = min(seq, x.next)
	if seq <= x.first {
		return
	}
	n := seq/pageLen - x.first/pageLen
	clear(x.pages[:n])
	x.pages, x.first = x.pages[n:], seq
	maps.DeleteFunc(x.damaged, func(q uint64, _ *damagedRecord) bool { return q < seq })
	maps.DeleteFunc(x.heads, func(_ uint64, p *[pageLen]uint64) bool { return !hasAbove(p, seq) })
}

func hasAbove(p *[pageLen]uint64, seq uint64) bool {
	for i := len(p) - 1; i >= 0; i-- {
		if p[i] > seq {
			return true
		}
	}
	return false
}
