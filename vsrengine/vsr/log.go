package vsr

// slot is what this replica knows of one op.
type slot struct {
	Entry
	ticket  Ticket // ticket of the entry's write: the entry is durable once Replica.durable has reached this ticket
	linked  bool   // the entry is known to belong to the log of the view Replica.logView; other entries may be left over from earlier views
	present bool   // the body is in memory, in the journal or being written
	damaged bool   // the journal cannot read the entry

	committed bool // the entry is known to be committed, so no other entry may take the slot (D25)
}

func (s *slot) usable() bool { return s.present && !s.damaged }

// oplog keeps the slots of the ops from first to head in a ring buffer. It does not
// interpret them.
type oplog struct {
	first, head Op
	ring        []slot // its length is a power of two
}

func newLog(first Op) oplog { return oplog{first: first, head: first - 1, ring: make([]slot, 64)} }

// at returns the slot of an op, which must be between first and head.
func (l *oplog) at(op Op) *slot { return &l.ring[uint64(op)&uint64(len(l.ring)-1)] }

// find returns the slot of an op, or nil if the op is not between first and head.
func (l *oplog) find(op Op) *slot {
	if op < l.first || op > l.head {
		return nil
	}
	return l.at(op)
}

// The bodies of the newest applied ops stay in memory for backups that are a little behind, within both limits.
const (
	keptBodiesMax    = 64
	keptBodyBytesMax = 16 << 20
)

// countFitting returns how many ops, from the given one downwards, stay within both limits. Ops outside the log have no size.
func (l *oplog) countFitting(newest, opsMax Op, bytesMax int) (ops Op) {
	for ; ops < min(opsMax, newest); ops++ {
		if s := l.find(newest - ops); s != nil {
			bytesMax -= int(s.Size)
		}
		if bytesMax < 0 {
			break
		}
	}
	return ops
}

// extend raises the head and adds empty slots.
func (l *oplog) extend(head Op) {
	if need := uint64(head - l.first + 1); need > uint64(len(l.ring)) {
		n := uint64(len(l.ring))
		for n < need {
			n *= 2
		}
		ring := make([]slot, n)
		for op := l.first; op <= l.head; op++ {
			ring[uint64(op)&(n-1)] = *l.at(op)
		}
		l.ring = ring
	}
	for l.head < head {
		l.head++
		*l.at(l.head) = slot{Entry: Entry{Header: Header{Op: l.head}}}
	}
}

// cut lowers the head.
func (l *oplog) cut(head Op) {
	for l.head > head && l.head >= l.first {
		*l.at(l.head) = slot{}
		l.head--
	}
}

// trim drops the ops below the given one, or all ops if the given one is above the
// head.
func (l *oplog) trim(first Op) {
	for l.first < first && l.first <= l.head {
		*l.at(l.first) = slot{}
		l.first++
	}
}

// restart empties the log. The given op will be its first one.
func (l *oplog) restart(first Op) {
	clear(l.ring)
	l.first, l.head = first, first-1
}
