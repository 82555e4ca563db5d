package vsrsim

import "github.com/diarchy/diarchy/vsrengine/vsr"

// disk is one replica's disk: the durable data, and the ordered stream of pending
// writes. It performs one flush at a time. A flush makes consecutive entries durable, or
// consecutive chunks, or a single write of another kind (D8, D21). A crash loses all writes
// after the current flush, and keeps a prefix of the flush itself.
//
// Invariants: the journal is in the order of writing. The newest record of an op is
// journal[last[op-base]-1]. If the op has no record, last[op-base] is 0. inFlight <=
// len(queue).
type disk struct {
	record    *vsr.Record
	journal   []journalRecord
	base      vsr.Op
	last      []int32
	snapshots []storedSnapshot // oldest first
	staged    []byte           // the snapshot being received
	executed  vsr.Executed     // written without a sync, in no order with the other writes

	queue      []vsr.Write
	issued     vsr.Ticket // last ticket in the queue
	inFlight   int        // number of writes, at the front of the queue, in the current flush
	sealFailed bool

	damaged  int  // number of damaged records
	logLost  bool // no intact snapshot is left, and the entries that the snapshots replaced are deleted
	lazyTrim bool // trims whole segments only, like the real journal
}

type journalRecord struct {
	entry vsr.Entry
	rot   rot
	known vsr.Ticket // 0 until the journal has noticed the damage; then one more than the last ticket at that time
}

// rot says how much of a record is unreadable.
type rot uint8

const (
	intact   rot = iota
	bodyless     // only the body is damaged
	headless     // the header too, but the op is known from the record's position
	unplaced     // the whole record, and its op is unknown
)

type storedSnapshot struct {
	meta    vsr.Snapshot
	payload []byte
	rotten  bool
}

func (d *disk) put(writes []vsr.Write) {
	d.queue = append(d.queue, writes...)
	d.issued = d.queue[len(d.queue)-1].Ticket
}

func (d *disk) beginFlush() bool {
	if d.inFlight > 0 || len(d.queue) == 0 {
		return false
	}
	d.inFlight = 1
	kind := d.queue[0].Kind
	if kind != vsr.WriteEntry && kind != vsr.WriteChunk {
		return true
	}
	for d.inFlight < len(d.queue) && d.queue[d.inFlight].Kind == kind {
		d.inFlight++
	}
	return true
}

// completeFlush makes the first n writes of the flush durable. It returns the last write's
// ticket.
func (d *disk) completeFlush(n int) vsr.Ticket {
	var t vsr.Ticket
	for i := range n {
		d.do(&d.queue[i])
		t = d.queue[i].Ticket
	}
	rest := copy(d.queue, d.queue[n:])
	clear(d.queue[rest:])
	d.queue = d.queue[:rest]
	d.inFlight = 0
	return t
}

// crash loses all queued writes, except the given number of writes at the front of the
// current flush. A torn record after them is not simulated, because the journal would
// drop it at start.
func (d *disk) crash(keep int) {
	if keep = min(keep, d.inFlight); keep > 0 {
		d.completeFlush(keep)
	}
	clear(d.queue)
	d.queue, d.issued, d.inFlight, d.staged = d.queue[:0], 0, 0, nil
}

func (d *disk) do(w *vsr.Write) {
	switch w.Kind {
	case vsr.WriteEntry:
		d.append(journalRecord{entry: w.Entry})
	case vsr.WriteRecord:
		d.record = w.Record
	case vsr.WriteChunk:
		if w.Offset == 0 {
			d.staged = nil
		}
		d.staged = append(d.staged[:min(w.Offset, uint64(len(d.staged)))], w.Data...)
	case vsr.WriteSeal:
		s := storedSnapshot{meta: *w.Snapshot, payload: d.staged}
		d.sealFailed = uint64(len(d.staged)) != s.meta.Size || vsr.BodySum(d.staged) != s.meta.Sum
		if !d.sealFailed {
			d.keep(s)
		}
		d.staged = nil
	case vsr.WriteTrim:
		d.trim(w)
	case vsr.WriteHeal:
		d.heal(w.Ticket)
	}
}

func (d *disk) append(r journalRecord) {
	op := r.entry.Op
	d.journal = append(d.journal, r)
	if r.rot != intact {
		d.damaged++
	}
	if len(d.last) == 0 {
		d.base = op
	}
	if op < d.base {
		d.last = append(make([]int32, d.base-op, int(d.base-op)+len(d.last)+64), d.last...)
		d.base = op
	}
	for vsr.Op(len(d.last)) <= op-d.base {
		d.last = append(d.last, 0)
	}
	d.last[op-d.base] = int32(len(d.journal))
}

// newest returns the last record written for an op.
func (d *disk) newest(op vsr.Op) *journalRecord {
	if op < d.base || op-d.base >= vsr.Op(len(d.last)) || d.last[op-d.base] == 0 {
		return nil
	}
	return &d.journal[d.last[op-d.base]-1]
}

// find returns the record of an entry, preferably an intact one.
func (d *disk) find(op vsr.Op, sum vsr.Checksum) *journalRecord {
	w := d.newest(op)
	if w == nil || w.entry.Checksum == sum && w.rot == intact {
		return w
	}
	var found *journalRecord
	for i := len(d.journal) - 1; i >= 0; i-- {
		w := &d.journal[i]
		if w.entry.Op != op || w.entry.Checksum != sum {
			continue
		}
		if w.rot == intact {
			return w
		}
		if found == nil {
			found = w
		}
	}
	return found
}

// holds reports whether the entry is durable on this disk, readable or not.
func (d *disk) holds(op vsr.Op, sum vsr.Checksum) bool { return d.header(op, sum) != nil }

// copyOf reports whether the entry is readable on this disk.
func (d *disk) copyOf(op vsr.Op, sum vsr.Checksum) bool {
	w := d.find(op, sum)
	return w != nil && w.rot == intact
}

// pendingBody returns the body of an entry that is still being written.
func (d *disk) pendingBody(op vsr.Op, sum vsr.Checksum) ([]byte, bool) {
	for i := len(d.queue) - 1; i >= 0; i-- {
		if w := &d.queue[i]; w.Kind == vsr.WriteEntry && w.Entry.Op == op && w.Entry.Checksum == sum {
			return w.Entry.Body, true
		}
	}
	return nil, false
}

func (d *disk) keep(s storedSnapshot) {
	kept := d.snapshots[:0:0]
	for _, old := range d.snapshots {
		if old.meta.Header.Op != s.meta.Header.Op {
			kept = append(kept, old)
		}
	}
	i := len(kept)
	for i > 0 && kept[i-1].meta.Header.Op > s.meta.Header.Op {
		i--
	}
	kept = append(kept, storedSnapshot{})
	copy(kept[i+1:], kept[i:])
	kept[i] = s
	d.snapshots, d.logLost = kept, false
}

// segment is the number of ops that a lazy trim deletes together.
const segment = 16

func (d *disk) trim(w *vsr.Write) {
	op := w.Op
	if d.lazyTrim {
		op -= op % segment
	}
	d.rebuild(func(r *journalRecord, _ int) bool { return r.entry.Op >= op })
	kept := d.snapshots[:0:0]
	for _, s := range d.snapshots {
		if !w.Trims(s.meta.Header.Op) {
			kept = append(kept, s)
		}
	}
	d.snapshots = kept
}

// heal deletes the damaged records that were found before the core asked for the heal.
// Damaged records found later stay: the core does not know of them yet, and would take an empty
// slot as proof that the entry never existed. Superseded entries stay until they are trimmed,
// because a later view may have adopted such an entry again.
func (d *disk) heal(asked vsr.Ticket) {
	d.rebuild(func(r *journalRecord, _ int) bool { return r.rot == intact || r.known == 0 || r.known > asked })
}

// noticeDamage marks a record that was read and found damaged.
func (d *disk) noticeDamage(r *journalRecord) {
	if r.rot != intact && r.known == 0 {
		r.known = d.issued + 1
	}
}

func (d *disk) rebuild(pass func(*journalRecord, int) bool) {
	kept := make([]journalRecord, 0, len(d.journal))
	for i := range d.journal {
		if pass(&d.journal[i], i) {
			kept = append(kept, d.journal[i])
		}
	}
	d.journal, d.last, d.damaged = kept[:0], d.last[:0], 0
	for _, r := range kept {
		d.append(r)
	}
}

// isDamaged reports whether any data on this disk is unreadable.
func (d *disk) isDamaged() bool {
	if d.damaged > 0 || d.logLost {
		return true
	}
	for i := range d.snapshots {
		if d.snapshots[i].rotten {
			return true
		}
	}
	return false
}

// state returns what a replica finds at start. In memory mode that is only the view record,
// without a log. The result reuses the memory of the argument "slots".
func (d *disk) state(memory bool, slots []vsr.Slot) vsr.State {
	st := vsr.State{Record: d.record, Slots: slots[:0], Executed: d.executed}
	if memory {
		*d = disk{record: d.record, lazyTrim: d.lazyTrim}
		return st
	}
	for i := range d.journal {
		r := &d.journal[i]
		r.known = 0
		d.noticeDamage(r)
		s := vsr.Slot{Entry: vsr.Entry{Header: r.entry.Header}, Damaged: r.rot != intact}
		switch r.rot {
		case intact:
			if r.entry.Kind == vsr.KindConfig || r.entry.Kind == vsr.KindLearners {
				s.Body = r.entry.Body
			}
		case headless:
			s.Header = vsr.Header{Op: r.entry.Op}
		case unplaced:
			st.Unplaced = true
			continue
		}
		st.Slots = append(st.Slots, s)
	}
	kept := d.snapshots[:0:0]
	for _, s := range d.snapshots {
		if !s.rotten {
			st.Snapshots = append(st.Snapshots, s.meta)
			kept = append(kept, s)
		} else {
			st.SnapshotDamaged = true
		}
	}
	d.logLost = d.logLost || len(kept) == 0 && len(d.snapshots) > 0
	d.snapshots = kept
	return st
}

// header returns the durable header of an entry, readable or not.
func (d *disk) header(op vsr.Op, sum vsr.Checksum) *vsr.Header {
	w := d.newest(op)
	if w != nil && w.entry.Checksum != sum {
		w = d.find(op, sum)
	}
	if w == nil {
		return nil
	}
	return &w.entry.Header
}
