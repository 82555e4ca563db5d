package node

import (
	"cmp"
	"math"

	"github.com/diarchy/diarchy/framework/engine"
)

// A batch is the writes that become one record, with all that waits for them.
type batch struct {
	isDirty bool
	record  Record
	// lowest and highest are the indexes that the writes concern. The state and a snapshot count as index 0.
	lowest, highest uint64
	installs        *Snapshot
	term            uint64

	packets []Packet
	commit  uint64

	bytes, ticks int
	event        engine.TraceEvent
}

func newBatch() batch { return batch{lowest: math.MaxUint64} }

func (b *batch) touch(index uint64) { b.isDirty, b.lowest = true, min(b.lowest, index) }

// recordInfo describes a durable record.
type recordInfo struct{ number, highest uint64 }

// hold makes the messages of a call wait for all writes, and its commit for the writes of the state and of its entries.
func (n *Node) hold(purpose engine.TracePurpose) {
	last := n.writing
	if n.open.isDirty {
		last = &n.open
		n.open.event.Purpose = cmp.Or(n.open.event.Purpose, purpose)
	}
	if last == nil {
		n.send(n.sent)
	} else {
		last.packets = append(last.packets, n.sent...)
		for i := range n.sent {
			last.bytes += len(n.sent[i].Data)
		}
	}
	clear(n.sent)
	n.sent = n.sent[:0]

	switch {
	case n.open.lowest <= n.commit:
		n.open.commit = n.commit
	case n.writing != nil && n.writing.lowest <= n.commit:
		n.writing.commit = n.commit
	default:
		n.released = n.commit
	}
}

// IsWriting reports whether a Record is not durable yet, or is due.
func (n *Node) IsWriting() bool { return n.writing != nil || n.open.isDirty }

// Backlog returns the bytes of the writes and messages that wait for the disk.
func (n *Node) Backlog() int {
	bytes := n.open.bytes + len(n.open.record.Data)
	if n.writing != nil {
		bytes += n.writing.bytes
	}
	return bytes
}

func (n *Node) beginWrite() {
	b := n.open
	b.finish(n.state, n.commit)
	b.record.Number, b.term = n.nextRecord, n.state.Term
	n.nextRecord++
	n.writing, n.open, n.out.Record = &b, newBatch(), &b.record
	b.event.Kind, b.event.Name, b.event.Seq, b.event.Index = engine.TraceWrite, "log", b.record.Number, b.highest
	if b.highest == 0 {
		b.event.Name = "state"
	}
	n.trace(b.event)
}

// Synced says that the last Record is durable.
func (n *Node) Synced() {
	n.run("", func() {
		b := n.writing
		n.writing, n.durableTerm, n.released = nil, b.term, max(n.released, b.commit)
		n.records = append(n.records, recordInfo{b.record.Number, b.highest})
		n.trace(engine.TraceEvent{Kind: engine.TraceSynced, Seq: b.record.Number})
		n.send(b.packets)
		if b.installs != nil {
			n.announceSnapshot(*b.installs)
			n.Abandon(engine.ErrNotLeader) // the snapshot may contain proposals, whose outcomes would never come
		}
	})
}

// Trim says that s is the newest durable snapshot, and discards the entries up to an index that is at most s.Index.
// Records are discarded up to s.Index, because a restart does not need them. The last one stays for its state.
func (n *Node) Trim(s Snapshot, through uint64) {
	if s.Index > n.snapshot.Index {
		n.snapshot = s
	}
	if through > n.log.trimmed {
		n.log.trim(through, n.log.at(through).Term)
	}
	for len(n.records) > 1 && n.records[0].highest <= s.Index {
		n.records = n.records[1:]
	}
	if len(n.records) > 0 {
		n.out.KeepFrom = n.records[0].number
	}
}
