package journal

import (
	"cmp"
	"errors"
	"path/filepath"
	"slices"

	"github.com/diarchy/diarchy/storage/internal/twin"
	"github.com/diarchy/diarchy/storage/sharedlog"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// boot is the state that the journal keeps outside the log: how often the directory was
// opened, where the log begins, where the log ended at each opening, and which damaged
// records are "healed": the replica has repaired its log and does not need them any more.
// The state is written only when one of these changes, which is rare.
type boot struct {
	count    uint64     // how often the directory was opened
	first    uint64     // position of the first segment
	firstSeq uint64     // number of the first record in the log
	cuts     []cut      // ascending by position
	healed   []seqRange // ascending, not overlapping
	// attached is not zero while the segments may lack writes that are durable in a shared log (shared.go).
	attached sharedlog.ID
}

// cut is the end of the log as one opening found it. Everything before this end was
// durable at that time. Everything that earlier openings wrote after this end is void.
type cut struct {
	pos  uint64
	boot uint64
	tail tail
}

// seqRange holds the record numbers from <= n < to.
type seqRange struct{ from, to uint64 }

const (
	bootSlot   = 64 << 10
	bootHead   = 32
	cutSize    = 36
	seqsSize   = 16
	idSize     = 16
	cutsMax    = 1000 // older cuts are dropped; before the oldest kept cut, only the marks in the log show what was durable (see mark)
	healedMax  = 1500 // ranges above this limit are dropped; the next opening reports their records as damaged again
	bootNeeded = bootHead + cutsMax*cutSize + healedMax*seqsSize + idSize
)

var _ [witnessAt - twin.HeadSize - bootNeeded]byte // compile-time check: the value fits in front of the witness

func bootLayout(seed uint64) twin.Layout {
	return twin.Layout{Slot: bootSlot, Kind: twin.JournalBoot, Seed: seed}
}

func (s *boot) append(b []byte) []byte {
	b = le.AppendUint64(b, s.count)
	b = le.AppendUint64(b, s.first)
	b = le.AppendUint64(b, s.firstSeq)
	b = le.AppendUint32(b, uint32(len(s.cuts)))
	b = le.AppendUint32(b, uint32(len(s.healed)))
	for i := range s.cuts {
		c := &s.cuts[i]
		b = le.AppendUint64(b, c.pos)
		b = le.AppendUint64(b, c.boot)
		b = le.AppendUint64(b, c.tail.seq)
		b = le.AppendUint64(b, uint64(c.tail.op))
		b = le.AppendUint32(b, c.tail.run)
	}
	for _, h := range s.healed {
		b = le.AppendUint64(b, h.from)
		b = le.AppendUint64(b, h.to)
	}
	if s.attached != (sharedlog.ID{}) {
		b = le.AppendUint64(b, s.attached.Session)
		b = le.AppendUint64(b, s.attached.Writer)
	}
	return b
}

func decodeBoot(b []byte) (s boot, ok bool) {
	if len(b) < bootHead {
		return s, false
	}
	s = boot{count: le.Uint64(b), first: le.Uint64(b[8:]), firstSeq: le.Uint64(b[16:])}
	cuts, healed := int(le.Uint32(b[24:])), int(le.Uint32(b[28:]))
	if b = b[bootHead:]; cuts > cutsMax || healed > healedMax || len(b) < cuts*cutSize+healed*seqsSize {
		return s, false
	}
	for ; cuts > 0; cuts-- {
		s.cuts = append(s.cuts, cut{
			pos: le.Uint64(b), boot: le.Uint64(b[8:]),
			tail: tail{seq: le.Uint64(b[16:]), op: vsr.Op(le.Uint64(b[24:])), run: le.Uint32(b[32:])},
		})
		b = b[cutSize:]
	}
	for ; healed > 0; healed-- {
		s.healed = append(s.healed, seqRange{le.Uint64(b), le.Uint64(b[8:])})
		b = b[seqsSize:]
	}
	if len(b) == idSize {
		s.attached = sharedlog.ID{Session: le.Uint64(b), Writer: le.Uint64(b[8:])}
		return s, s.attached.Session != 0
	}
	return s, len(b) == 0
}

func (c *Config) readBoot(seed uint64) (*twin.File, boot, error) {
	t, payload, err := twin.Open(c.FS, filepath.Join(c.Dir, bootName), bootLayout(seed), ErrBootDamaged)
	if err != nil {
		return nil, boot{}, err
	}
	s, ok := decodeBoot(payload)
	if !ok {
		return nil, boot{}, errors.Join(ErrBootDamaged, t.Close())
	}
	return t, s, nil
}

// lastCut returns the newest cut. If there is none, it returns the beginning of the log.
func (s *boot) lastCut() cut {
	if len(s.cuts) == 0 {
		return cut{pos: s.first, tail: tail{seq: s.firstSeq}}
	}
	return s.cuts[len(s.cuts)-1]
}

// hasLostEndAt reports whether the log has continued at a position after it had lost its end.
func (s *boot) hasLostEndAt(pos uint64) bool {
	return slices.ContainsFunc(s.cuts, func(c cut) bool { return c.pos == pos && c.tail.op == 0 })
}

// addCut records where this opening found the end of the log.
func (s *boot) addCut(c cut) {
	for len(s.cuts) > 0 && s.cuts[len(s.cuts)-1].pos >= c.pos {
		s.cuts = s.cuts[:len(s.cuts)-1]
	}
	s.cuts = append(s.cuts, c)
	if n := len(s.cuts); n > cutsMax {
		s.cuts = slices.Clone(s.cuts[n-cutsMax:])
	}
}

// trim forgets cuts and healed damage of removed segments.
func (s *boot) trim(first, firstSeq uint64) {
	s.first, s.firstSeq = first, firstSeq
	for len(s.cuts) > 1 && s.cuts[1].pos <= first { // keep one cut at or before the new beginning: it applies to the log up to the next cut
		s.cuts = s.cuts[1:]
	}
	s.healed = slices.DeleteFunc(s.healed, func(h seqRange) bool { return h.to <= firstSeq })
}

func (s *boot) addHealed(more []uint64) {
	for _, q := range more {
		s.healed = append(s.healed, seqRange{q, q + 1})
	}
	slices.SortFunc(s.healed, func(a, b seqRange) int { return cmp.Compare(a.from, b.from) })
	kept := s.healed[:0]
	for _, h := range s.healed {
		if n := len(kept); n > 0 && h.from <= kept[n-1].to {
			kept[n-1].to = max(kept[n-1].to, h.to)
		} else {
			kept = append(kept, h)
		}
	}
	s.healed = kept[:min(len(kept), healedMax)]
}

func (s *boot) isHealed(seq uint64) bool {
	i, _ := slices.BinarySearchFunc(s.healed, seq, func(h seqRange, seq uint64) int { return cmp.Compare(h.to, seq+1) })
	return i < len(s.healed) && s.healed[i].from <= seq
}
