package node

import (
	"encoding/binary"
	"fmt"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/internal/codec"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// A Record is the unit of writing. Records are numbered from 1.
type Record struct {
	Number uint64
	// Data is a sequence of operations. The last is always opState.
	Data []byte
}

// An operation is its number and its fields, all in the encoding of package codec.
const (
	opPut      = 1 // index, term, value
	opTruncate = 2 // the last index that stays
	opState    = 3 // commit index, term, vote, data
)

// Snapshot describes a snapshot.
type Snapshot struct {
	protocol.Snapshot
	// HostTerm is the highest term in which one of its commands was proposed.
	HostTerm engine.Term
	// IsReceived is set if it comes from another replica. Such a snapshot counts only if a record shows its
	// index as committed. So it takes effect atomically with the writes of the call that installs it.
	IsReceived bool
}

// Stored is the content of a replica's disk, oldest first.
type Stored struct {
	Records   []Record
	Snapshots []Snapshot
}

func (b *batch) append(numbers ...uint64) {
	for _, x := range numbers {
		b.record.Data = binary.AppendUvarint(b.record.Data, x)
	}
}

func (b *batch) put(index uint64, e protocol.Entry) {
	b.append(opPut, index, e.Term)
	b.record.Data = codec.AppendBytes(b.record.Data, e.Value)
	b.touch(index)
	b.highest = max(b.highest, index)
	if len(e.Value) > 0 {
		b.event.Commands++
		b.event.Payload += len(e.Value) - valueHeadBytes
	}
}

func (b *batch) truncate(after uint64) {
	b.append(opTruncate, after)
	b.touch(after + 1)
}

func (b *batch) finish(s protocol.State, commit uint64) {
	b.append(opState, commit, s.Term, uint64(s.Vote))
	b.record.Data = codec.AppendBytes(b.record.Data, s.Data)
}

// operation is a decoded operation. Its kind says which other fields count.
type operation struct {
	kind, index uint64
	entry       protocol.Entry
	state       protocol.State
}

// each calls f for the operations of a record, until f returns false.
func (r Record) each(f func(*operation) bool) error {
	var op operation
	in, ok := &codec.Reader{Rest: r.Data}, true
	for ok && len(in.Rest) > 0 {
		op = operation{kind: in.Uint(), index: in.Uint()}
		switch op.kind {
		case opPut:
			op.entry = protocol.Entry{Term: in.Uint(), Value: in.Bytes()}
		case opState:
			op.state = protocol.State{Term: in.Uint(), Vote: protocol.ID(in.Uint()), Data: in.Bytes()}
		}
		ok = in.Err == nil && op.kind >= opPut && op.kind <= opState && isValue(op.entry.Value) && f(&op)
	}
	if !ok || op.kind != opState {
		return fmt.Errorf("record %d of the log is invalid, or a snapshot or record before it is missing", r.Number)
	}
	return nil
}

// Changes calls one of the functions for each change of the log in a record that a Node has output.
func (r Record) Changes(put func(index uint64, e protocol.Entry), truncate func(after uint64)) {
	_ = r.each(func(op *operation) bool {
		switch op.kind {
		case opPut:
			put(op.index, op.entry)
		case opTruncate:
			truncate(op.index)
		}
		return true
	})
}

func (n *Node) recover(stored Stored) error {
	n.nextRecord = 1
	if count := len(stored.Records); count > 0 {
		last := stored.Records[count-1]
		if err := last.each(func(op *operation) bool { n.commit, n.state = op.index, op.state; return true }); err != nil {
			return err
		}
		n.nextRecord = stored.Records[0].Number
	}
	for _, s := range stored.Snapshots {
		if !s.IsReceived || s.Index <= n.commit {
			n.snapshot = s
		}
	}
	switch s := n.snapshot; {
	case s.Index == 0 && n.nextRecord > 1:
		return fmt.Errorf("the log begins at record %d, but there is no snapshot", n.nextRecord)
	case s.Index > 0 && len(stored.Records) == 0:
		return fmt.Errorf("there is a snapshot at index %d, but no log", s.Index)
	case s.Index > 0:
		n.log.trim(s.Index, s.Term)
		n.commit = max(n.commit, s.Index)
		n.announceSnapshot(s)
	}
	for _, r := range stored.Records {
		if err := n.replay(r); err != nil {
			return err
		}
	}
	for index := n.log.trimmed + 1; index <= n.commit; index++ {
		if n.log.at(index).Term == 0 {
			return fmt.Errorf("the committed entry at index %d is missing", index)
		}
	}
	n.durableTerm, n.firstTerm = n.state.Term, n.state.Term
	return nil
}

func (n *Node) replay(r Record) error {
	if r.Number != n.nextRecord {
		return fmt.Errorf("record %d of the log is missing", n.nextRecord)
	}
	n.nextRecord++
	info := recordInfo{number: r.Number}
	err := r.each(func(op *operation) bool {
		switch {
		case op.kind == opTruncate:
			n.log.truncate(op.index)
		case op.kind != opPut || op.index <= n.log.trimmed:
		case op.index-1 > n.log.last()+emptyPlacesMax:
			return false
		default:
			n.log.put(op.index, op.entry)
			info.highest = max(info.highest, op.index)
		}
		return true
	})
	n.records = append(n.records, info)
	return err
}
