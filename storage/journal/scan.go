package journal

import (
	"bytes"
	"slices"

	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// scan reads the log from the first segment to the last and classifies every mark and
// record (D8). Each write begins with a mark. An "opening" is one call of Open, and a
// "cut" is the end of the log as an opening found it (see boot.go).
//
// scan looks for a mark or record at each aligned position. Its checksum must be valid,
// and it must name this position and an opening that may have written at this position.
// All other bytes are skipped.
//
// An intact mark, or a cut, proves that the log was durable up to some position
// ("attested"). Record numbers that are missing below that position are damaged records.
// After the last attested position there can be only one write. The log ends before the
// first record of that write that is missing or incomplete.
type scan struct {
	seed, headSeed uint64
	boot           *boot
	nextCut        int    // index of the first cut after the scan's position
	minBoot        uint64 // the first opening whose writes are valid at the scan's position

	tail     tail   // the end of the records classified so far
	attested uint64 // the log is known to have been durable up to this position
	end      uint64 // end of the log
	reach    uint64 // end of the last mark or record that was found, even in part
	nextSeen uint64 // the number after the last record that a mark or record in the segments names
	pending  []item // marks and records after attested, not classified yet

	index    *index
	slots    []vsr.Slot
	unplaced bool
	record   uint64 // the highest view record number found in a mark
	damaged  []damage
	bootLost bool                        // the boot file cannot be read; only Inspect sets bootLost and visit
	visit    func(class, *item, *damage) // called for each mark and record
	note     func(*vsr.Entry) string     // set only by InspectWith

	good   int
	strays int // intact marks and records whose record numbers do not fit their positions
	torn   int // marks and records of an interrupted write after the end of the log
}

// class is the result for one mark or record.
type class uint8

const (
	classMark  class = iota // a mark of the log
	classGood               // a readable record
	classLost               // a damaged or missing record
	classStray              // intact, but its record number does not fit its position
	classTorn               // part of an interrupted write
)

func (s *scan) report(c class, it *item, d *damage) {
	if s.visit != nil {
		s.visit(c, it, d)
	}
}

// item is a mark, or a record with a valid prefix.
type item struct {
	pos, end uint64
	boot     uint64
	before   tail
	mark     bool
	synced   uint64     // marks only
	header   vsr.Header // records only; if the header is damaged, it has only Op
	bodyOK   bool
	body     []byte // kept only for changes of membership, which the protocol core needs at start
	size     uint32
	note     string // the result of scan.note
}

// damage is a record that cannot be read.
type damage struct {
	seq    uint64
	pos    uint64 // 0: unknown
	op     vsr.Op // 0: unknown
	sum    vsr.Checksum
	healed bool // not needed any more, because the replica has repaired its log
}

func newScan(seed, headSeed uint64, b *boot) *scan {
	return &scan{
		seed: seed, headSeed: headSeed, boot: b, attested: b.first, end: b.first,
		tail: tail{seq: b.firstSeq}, nextSeen: b.firstSeq, index: newIndex(b.firstSeq),
	}
}

// segment scans one segment. b is the whole segment, but its header block is skipped.
func (s *scan) segment(base uint64, b []byte) {
	for p := uint64(block); p+align <= uint64(len(b)); {
		if le.Uint32(b[p:]) == 0 { // the log of a quiet group is mostly padding, and a call of piece costs far more than this
			p += align
			continue
		}
		it, ok := s.piece(b[p:], base+p)
		if !ok {
			p += align
			continue
		}
		if s.bootLost {
			s.replaceBoot(&it)
		}
		if it.mark {
			s.onMark(&it)
		}
		s.pending = append(s.pending, it)
		p += it.end - it.pos
	}
}

// replaceBoot does without the boot file: it finds the beginning of the log and the cuts from the
// marks and records themselves. It is called for each item in order. The log begins at the first
// item. The field "synced" in the first mark of an opening is the position at which that opening
// found the end of the log. Everything that earlier openings wrote after that position is void.
func (s *scan) replaceBoot(it *item) {
	if s.minBoot == 0 {
		s.tail, s.end, s.index = it.before, it.pos, newIndex(it.before.seq)
	}
	if it.mark && it.boot > s.minBoot {
		s.pending = slices.DeleteFunc(s.pending, func(x item) bool { return x.pos >= it.synced })
	}
	s.minBoot = it.boot
	if !it.mark && !it.bodyOK {
		it.end = it.pos + align // a later opening may have written over the body
	}
}

// piece decodes the mark or record at the beginning of b.
func (s *scan) piece(b []byte, pos uint64) (it item, ok bool) {
	switch le.Uint32(b) {
	case markMagic:
		m, ok := decodeMark(b, pos, s.seed)
		if !ok || m.synced > pos || !s.allowsBoot(pos, m.boot) {
			return it, false
		}
		s.record = max(s.record, m.record)
		s.reach, s.nextSeen = pos+markSize, m.before.seq
		return item{pos: pos, end: pos + markSize, boot: m.boot, before: m.before, mark: true, synced: m.synced}, true
	case recordMagic:
		p, ok := decodePrefix(b, pos, s.seed)
		if !ok || !s.allowsBoot(pos, uint64(p.boot)) {
			return it, false
		}
		s.reach, s.nextSeen = pos+p.size(), p.before.seq+1
		return s.readRecord(b, &p), true
	}
	return it, false
}

// allowsBoot reports whether an opening's writes at this position are valid. After a cut,
// only writes of the opening that found this cut, or of later openings, are valid.
func (s *scan) allowsBoot(pos, boot uint64) bool {
	for s.nextCut < len(s.boot.cuts) && s.boot.cuts[s.nextCut].pos <= pos {
		s.minBoot = s.boot.cuts[s.nextCut].boot
		s.nextCut++
	}
	return boot >= s.minBoot
}

func (s *scan) readRecord(b []byte, p *prefix) item {
	it := item{pos: p.pos, end: p.pos + p.size(), boot: uint64(p.boot), before: p.before, header: vsr.Header{Op: p.op}, size: p.length - vsrwire.HeaderSize}
	if p.size() > uint64(len(b)) {
		it.end = p.pos + align // the length reaches beyond the segment: only the prefix is usable
		return it
	}
	h, err := vsrwire.DecodeHeader(b[prefixSize:frameHead])
	if err != nil || h.Op != p.op || h.Size != it.size || h.Sum(s.headSeed) != h.Checksum {
		return it
	}
	it.header = h
	body := b[frameHead : prefixSize+int(p.length)]
	if it.bodyOK = vsr.BodySum(body) == h.BodyChecksum; it.bodyOK && (h.Kind == vsr.KindConfig || h.Kind == vsr.KindLearners) {
		it.body = bytes.Clone(body)
	}
	if it.bodyOK && s.note != nil {
		it.note = s.note(&vsr.Entry{Header: h, Body: body})
	}
	return it
}

// onMark handles a mark: everything before its synced position is attested.
func (s *scan) onMark(m *item) {
	if m.synced > s.attested {
		s.attest(m.synced, &m.before)
	}
}

// attest classifies everything below a position. It adds the records found there to the
// index, and a damaged record for each missing one.
func (s *scan) attest(pos uint64, t *tail) {
	n := 0
	for ; n < len(s.pending) && s.pending[n].pos < pos; n++ {
		s.decide(&s.pending[n])
	}
	s.pending = append(s.pending[:0], s.pending[n:]...)
	s.addMissing(t, pos)
	s.attested, s.end = pos, pos
}

func (s *scan) decide(it *item) {
	if it.before.seq < s.tail.seq || !s.addMissing(&it.before, it.pos) {
		s.strays++
		s.report(classStray, it, nil)
		return
	}
	if it.mark {
		s.report(classMark, it, nil)
	} else {
		s.addRecord(it)
	}
	s.end = it.end
}

// addMissing adds a damaged record for each record number between s.tail and t. The tail t
// comes from a later mark, record or cut, and proves that these records were written.
// addMissing returns false if there are too many of them: more than fit between the end of
// the log so far and pos, or more than lostMax.
func (s *scan) addMissing(t *tail, pos uint64) bool {
	if t.seq <= s.tail.seq {
		return true
	}
	if missing := t.seq - s.tail.seq; missing > (pos-min(pos, s.end))/frameHead || missing > lostMax {
		s.unplaced = true
		return false
	}
	for q := s.tail.seq; q < t.seq; q++ {
		s.addDamaged(q, 0, vsr.Header{Op: t.opOf(q)})
	}
	s.tail = *t
	return true
}

// lostMax bounds the memory that a wrong record number can cost.
const lostMax = 1 << 24

// addDamaged adds an unreadable record. If its position is unknown, pos is 0, and the
// header has at most the op.
func (s *scan) addDamaged(seq, pos uint64, h vsr.Header) {
	d := damage{seq: seq, pos: pos, op: h.Op, sum: h.Checksum, healed: s.boot.isHealed(seq)}
	s.index.add(rec{pos: pos, sum: h.Checksum, op: h.Op, size: h.Size})
	s.index.damaged[seq] = &damagedRecord{reported: true, healed: d.healed}
	s.damaged = append(s.damaged, d)
	s.report(classLost, nil, &d)
	switch {
	case d.healed:
	case h.Op == 0:
		s.unplaced = true
	default:
		s.slots = append(s.slots, vsr.Slot{Entry: vsr.Entry{Header: h}, Damaged: true})
	}
}

// addRecord adds a record from the log. It adds the record as damaged in two cases: the
// record's body is damaged, or the boot file lists the record as healed. A healed record
// was found damaged earlier, and the replica has repaired its log since then. The repaired
// log does not need the record, even if the record is readable again.
func (s *scan) addRecord(it *item) {
	seq := s.tail.seq
	if it.bodyOK && !s.boot.isHealed(seq) {
		s.index.add(rec{pos: it.pos, sum: it.header.Checksum, op: it.header.Op, size: it.size})
		if len(s.slots) == cap(s.slots) {
			s.slots = slices.Grow(s.slots, len(s.slots)) // append would grow a long list by a quarter, and so copy it five times
		}
		s.slots = append(s.slots, vsr.Slot{Entry: vsr.Entry{Header: it.header, Body: it.body}})
		s.good++
		s.report(classGood, it, nil)
	} else {
		s.addDamaged(seq, it.pos, it.header)
	}
	s.tail.add(it.header.Op)
}

// finish classifies the end of the log. The witness and the newest cut attest everything before them. After
// the highest attested position there can be only one write.
func (s *scan) finish(witness *mark) {
	s.record = max(s.record, witness.record)
	if witness.synced > s.attested {
		s.attest(witness.synced, &witness.before)
	}
	if c := s.boot.lastCut(); c.pos > s.attested {
		s.attest(c.pos, &c.tail)
	} else if c.pos == s.attested {
		s.addMissing(&c.tail, c.pos)
	}
	s.end = s.attested
	n := 0
	if len(s.pending) > 0 && s.continuesLog(&s.pending[0]) {
		m := &s.pending[0]
		s.end = m.end
		s.report(classMark, m, nil)
		for n = 1; n < len(s.pending) && s.continuesWrite(&s.pending[n], m); n++ {
			s.addRecord(&s.pending[n])
			s.end = s.pending[n].end
		}
	}
	s.torn = len(s.pending) - n
	for i := range s.pending[n:] {
		s.report(classTorn, &s.pending[n+i], nil)
	}
	s.pending = nil
}

// continuesLog reports whether a mark begins the write directly after the end of the log. The
// mark's synced position must be that end. It may be lower only at the beginning of a trimmed
// log: the synced position was then in a segment that has been removed.
func (s *scan) continuesLog(m *item) bool {
	ends := m.synced == s.end || s.end == s.boot.first && m.synced < s.end
	return m.mark && ends && m.before.seq == s.tail.seq
}

// continuesWrite reports whether a record is complete and continues the write that
// begins with the mark m.
func (s *scan) continuesWrite(it, m *item) bool {
	return !it.mark && it.pos == s.end && it.boot == m.boot && it.before.seq == s.tail.seq && it.bodyOK
}
