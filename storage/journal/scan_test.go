package journal

import (
	"errors"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Positions in a forged segment. Its records have bodies of one alignment unit.
const (
	forgedBase   = 16 * block
	forgedEnd    = forgedBase + 3*block
	firstWrite   = forgedBase + block
	secondWrite  = firstWrite + block
	forgedRecord = frameHead + align
	record1      = firstWrite + markSize
	record2      = record1 + forgedRecord
)

// forgery is a log of one segment, which begins with a write of one record.
type forgery struct {
	bytes    [forgedEnd - forgedBase]byte
	boot     boot
	witness  mark
	bootLost bool
}

func tailBefore(seq uint64) tail { return tail{seq: seq, op: vsr.Op(seq - 1), run: uint32(seq - 1)} }

func newForgery() *forgery {
	f := &forgery{boot: boot{first: forgedBase, firstSeq: 1}}
	f.mark(firstWrite, forgedBase, 1)
	f.record(record1, 1, nil)
	return f
}

func (f *forgery) mark(pos, synced, seq uint64) {
	copy(f.bytes[pos-forgedBase:], appendMark(nil, &mark{pos: pos, synced: synced, before: tailBefore(seq), boot: 1}, 0))
}

// record computes the checksums after the change, which may be nil.
func (f *forgery) record(pos, seq uint64, change func(*prefix, *vsr.Header)) {
	body := make([]byte, align)
	p := prefix{pos: pos, length: vsrwire.HeaderSize + align, op: vsr.Op(seq), boot: 1, before: tailBefore(seq)}
	h := vsr.Header{Op: p.op, Kind: vsr.KindUser, Count: 1, Size: align, BodyChecksum: vsr.BodySum(body)}
	if change != nil {
		change(&p, &h)
	}
	h.Checksum = h.Sum(0)
	copy(f.bytes[pos-forgedBase:], slices.Concat(appendPrefix(nil, &p, 0), vsrwire.AppendHeader(nil, &h), body))
}

func (f *forgery) damage(pos uint64) { f.bytes[pos-forgedBase] ^= 1 }

func (f *forgery) scan(note func(*vsr.Entry) string) *scan {
	s := newScan(0, 0, &f.boot)
	s.bootLost, s.note = f.bootLost, note
	s.segment(forgedBase, f.bytes[:])
	s.finish(&f.witness)
	return s
}

func TestScanClassifiesForgedLogs(t *testing.T) {
	type counts struct{ good, damaged, torn, strays int }
	secondRecord := func(change func(*prefix, *vsr.Header)) func(*forgery) {
		return func(f *forgery) { f.record(record2, 2, change) }
	}
	laterOpening := func(p *prefix, _ *vsr.Header) { p.boot++ }
	for _, x := range []struct {
		name  string
		forge func(*forgery)
		want  counts
	}{
		{"a whole write", secondRecord(nil), counts{good: 2}},
		{"the first write after a trim", func(f *forgery) { f.mark(firstWrite, forgedBase-align, 1) }, counts{good: 1}},
		{"a damaged mark", func(f *forgery) { f.damage(firstWrite + 20) }, counts{torn: 1}},
		{"a damaged prefix", func(f *forgery) { f.damage(record1 + 20) }, counts{}},
		{"a mark with another number", func(f *forgery) { f.mark(firstWrite, forgedBase, 2) }, counts{torn: 2}},
		{"a gap", func(f *forgery) { f.record(record2+align, 2, nil) }, counts{good: 1, torn: 1}},
		{"a skipped number", func(f *forgery) { f.record(record2, 3, nil) }, counts{good: 1, torn: 1}},
		{"a record of another opening", secondRecord(laterOpening), counts{good: 1, torn: 1}},
		{"a header of another op", secondRecord(func(_ *prefix, h *vsr.Header) { h.Op++ }), counts{good: 1, torn: 1}},
		{"a header of another size", secondRecord(func(_ *prefix, h *vsr.Header) { h.Size++ }), counts{good: 1, torn: 1}},
		{"an invalid header", secondRecord(func(_ *prefix, h *vsr.Header) { h.Kind = 99 }), counts{good: 1, torn: 1}},
		{"a record beyond the file", secondRecord(func(p *prefix, h *vsr.Header) {
			p.length += forgedEnd
			h.Size += forgedEnd
		}), counts{good: 1, torn: 1}},
		{"a proof in the last bytes", func(f *forgery) {
			f.damage(record1 + frameHead)
			f.mark(forgedEnd-markSize, record2, 2)
		}, counts{damaged: 1}},
		{"a proof of what comes after it", func(f *forgery) {
			f.damage(record1 + frameHead)
			f.mark(secondWrite, forgedEnd, 2)
		}, counts{torn: 1}},
		{"a proof of one more empty record", func(f *forgery) { f.mark(secondWrite, record2+frameHead, 3) }, counts{good: 1, damaged: 1}},
		{"a proof of too few records", func(f *forgery) { f.mark(secondWrite, record2, 1) }, counts{good: 1, torn: 1}},
		{"a record just after the proven end", func(f *forgery) {
			f.record(record2, 2, nil)
			f.witness = mark{synced: record2, before: tailBefore(2)}
		}, counts{good: 1, torn: 1}},
		{"a write that does not know the proven end", func(f *forgery) {
			f.mark(secondWrite, forgedBase, 2)
			f.witness = mark{synced: record2, before: tailBefore(2)}
		}, counts{good: 1, torn: 1}},
		{"a repeated number", func(f *forgery) {
			f.record(record2, 1, nil)
			f.mark(secondWrite, record2+forgedRecord, 2)
		}, counts{good: 1, strays: 1}},
		{"no boot file", func(f *forgery) {
			f.bootLost = true
			f.record(record2, 2, nil)
			f.record(secondWrite, 3, laterOpening)
		}, counts{good: 2, torn: 1}},
	} {
		f := newForgery()
		x.forge(f)
		s := f.scan(nil)
		if got := (counts{s.good, len(s.damaged), s.torn, s.strays}); got != x.want || s.unplaced {
			t.Errorf("%s: %+v, expected %+v; unplaced %t", x.name, got, x.want, s.unplaced)
		}
	}
}

func TestScanKeepsOnlyTheBodiesOfMembershipChanges(t *testing.T) {
	for kind, want := range map[vsr.EntryKind]bool{vsr.KindUser: false, vsr.KindConfig: true, vsr.KindLearners: true} {
		f := newForgery()
		f.record(record1, 1, func(_ *prefix, h *vsr.Header) { h.Kind = kind })
		if s := f.scan(nil); len(s.slots) != 1 || (s.slots[0].Body != nil) != want {
			t.Errorf("%s: %+v", kind, s.slots)
		}
	}
}

func TestScanShowsNoDamagedBodyToItsCaller(t *testing.T) {
	f := newForgery()
	f.damage(record1 + frameHead)
	f.scan(func(e *vsr.Entry) string {
		t.Errorf("the caller gets %x", e.Body)
		return ""
	})
}

func TestWrongRecordNumberCostsNoMemory(t *testing.T) {
	s := newScan(0, 0, &boot{})
	if s.attest(1<<40, &tail{seq: lostMax + 1}); !s.unplaced || len(s.damaged) > 0 {
		t.Errorf("unplaced %t, with %d damaged records", s.unplaced, len(s.damaged))
	}
}

func TestEndIsLostOnlyWhereAWriteMayHide(t *testing.T) {
	const next = secondWrite // where the next write would begin
	for i, x := range []struct {
		seg  *segment
		want error
	}{
		{&segment{base: forgedBase, size: 8 * block, unreadable: []uint64{next - block, next + block}}, nil},
		{&segment{base: forgedBase, size: 8 * block, unreadable: []uint64{next}}, errEndUnreadable},
		{&segment{base: next, size: 8 * block, unreadable: []uint64{next}}, nil}, // its header
		{&segment{base: forgedBase, size: 2 * block}, nil},
		{&segment{base: forgedBase, size: 2 * block, lostBytes: block}, errEndCutShort},
		{&segment{base: forgedBase, size: 3 * block, lostBytes: block}, nil},
		{&segment{base: forgedBase, size: block, lostBytes: block}, nil},
		{&segment{base: next, size: 0}, nil},
	} {
		if err := newForgery().scan(nil).whyEndIsLost([]*segment{x.seg}); !errors.Is(err, x.want) {
			t.Errorf("case %d: %v, expected %v", i, err, x.want)
		}
	}
}

func TestMissingLastRecordLosesTheEndUntilItIsHealed(t *testing.T) {
	for want, healed := range map[error][]seqRange{errEndMissing: nil, nil: {{2, 3}}} {
		f := newForgery()
		f.witness, f.boot.healed = mark{synced: secondWrite, before: tailBefore(3)}, healed
		if err := f.scan(nil).whyEndIsLost(nil); !errors.Is(err, want) {
			t.Errorf("healed %v: %v", healed, err)
		}
	}
}
