package vsr

import "slices"

// Output is what a replica wants done:
//
//   - Send has messages that may be sent at once.
//   - Persist has writes, which must be done in this order. When a write and all writes
//     before it are durable, call [Replica.Persisted] with the write's Ticket.
//   - Promise has messages that say what is durable on this replica. They may be
//     sent at once too, because the replica emits them only when the write is durable.
//   - Apply has committed entries for the state machine.
//
// Output is valid until the next [Replica.Take]. Its entries, and everything that its
// messages point to, stay valid after that, too.
type Output struct {
	Send    []Message
	Persist []Write
	Promise []Message
	Install *Snapshot // replace the state machine's state by this snapshot before Apply
	Apply   []Entry   // in order, without gaps; a body may be in the journal (see Entry)
	Reads   []Read    // finished reads
}

// IsEmpty reports whether there is nothing to do.
func (o *Output) IsEmpty() bool {
	return len(o.Send)+len(o.Persist)+len(o.Promise)+len(o.Apply)+len(o.Reads) == 0 && o.Install == nil
}

// reset empties the output, and keeps the memory of its lists.
func (o *Output) reset() {
	if o.IsEmpty() {
		return
	}
	clear(o.Send)
	clear(o.Persist)
	clear(o.Promise)
	clear(o.Apply)
	o.Send, o.Persist, o.Promise, o.Install, o.Apply, o.Reads = o.Send[:0], o.Persist[:0], o.Promise[:0], nil, o.Apply[:0], o.Reads[:0]
}

// WriteKind says what a Write changes on disk.
type WriteKind uint8

const (
	WriteEntry  WriteKind = iota // append Entry; it supersedes any other entry of the same op
	WriteRecord                  // replace the view record atomically
	WriteChunk                   // write Data at Offset of the snapshot being received
	WriteSeal                    // the snapshot is completely received: verify it, make it durable under its final name
	WriteTrim                    // entries below Op, snapshots older than Snapshot, and the snapshots in Dropped may be deleted
	WriteHeal                    // the journal may delete the damaged records that the replica knew of when it emitted this write, and no others
)

// Write is one element of Output.Persist.
type Write struct {
	Kind     WriteKind
	Ticket   Ticket
	Op       Op
	Offset   uint64
	Entry    Entry
	Data     []byte
	Record   *Record
	Snapshot *Snapshot
	Dropped  []Op
}

// Trims reports whether a WriteTrim allows deleting the snapshot at an op.
func (w *Write) Trims(snapshot Op) bool {
	return w.Snapshot != nil && snapshot < w.Snapshot.Header.Op || slices.Contains(w.Dropped, snapshot)
}

// Record is the view record: the small state that, besides the log, must survive a restart. It
// is always replaced as a whole (D3). In memory mode it has no Log (D4).
type Record struct {
	View    View
	Log     *Log // during a view change, the Log in this replica's DoViewChange message; later, the log with which View began
	Members Membership
	Virgin  bool // formatted, never started
}

// Snapshot identifies a snapshot and holds its metadata (D9).
type Snapshot struct {
	Header  Header   // of the last op in the snapshot
	Next    Position // of the first command after the snapshot
	Members Membership
	Size    uint64   // bytes of payload
	Sum     Checksum // checksum of the payload
}

// Read is the result of ReadIndex or ReadIndexAtBackup. If Err is nil, the state machine can answer the read
// linearizably once it has applied Op. If Err is not nil, the read did not happen and may be
// retried on any replica.
type Read struct {
	Token uint64
	Op    Op
	Err   error
}

// State is what a replica finds on its disk at start. The journal has already dropped a
// torn tail (D8).
type State struct {
	Record *Record // nil if there is no format mark: the disk was wiped (D15)

	// Slots are the entries found, intact and damaged, in the order in which they were
	// written. Several may have the same op.
	Slots []Slot

	// Unplaced says that the op of a damaged record is unknown, so it is uncertain where
	// the log ends.
	Unplaced bool

	Snapshots []Snapshot // intact ones, oldest first

	// SnapshotDamaged says that there is an unreadable snapshot.
	SnapshotDamaged bool

	// Executed is an earlier result of [Replica.Executed]; zero if none was stored.
	Executed Executed

	// Incarnation is a fresh random number from crypto/rand. Nonces are derived from
	// it.
	Incarnation Nonce
}

// Slot is an entry in the journal. The Body of an intact entry may be nil, except for
// KindConfig and KindLearners.
type Slot struct {
	Entry
	Damaged bool // the body is unreadable; if Checksum is zero, the header is too
}

// Batch is a proposal. Count is 0 except for KindUser and KindControl.
type Batch struct {
	Kind         EntryKind
	Count        uint32
	Time         int64
	Body         []byte
	BodyChecksum Checksum // BodySum(Body); if zero, the replica computes it
}
