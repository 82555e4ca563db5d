package raftengine

import (
	"encoding/binary"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// How commands are stored in raft's log.
//
// In a packed group, proposals that wait together share one entry, which spreads raft's cost
// per entry over the proposals. Every entry then takes packMax positions, used or not. So
// the positions of an entry's commands can be computed from the entry's index. In other groups
// each command is one entry, and its position is the entry's index. Options["packed"] decides,
// or else the feature level at which the group was created: see settingsOf.
//
// The data of a packed entry is, for each command, uvarint(length<<1 | control) and the
// command. A single command, or one longer than packBytes, is stored as an ordinary entry.
const (
	packMax   = 256
	packBytes = 64 << 10
)

// numbering is how many positions each entry takes: 1, or packMax.
type numbering uint64

// at returns the position of an entry's i-th command, counted from 0.
func (n numbering) at(index uint64, i int) engine.Position {
	return engine.Position((index-1)*uint64(n) + 1 + uint64(i))
}

// through returns the last position that an entry takes, or 0 for index 0.
func (n numbering) through(index uint64) engine.Position {
	return engine.Position(index * uint64(n))
}

// index returns the index of the entry that takes a position.
func (n numbering) index(at engine.Position) uint64 {
	return (uint64(at) + uint64(n) - 1) / uint64(n)
}

// fit returns how many proposals, from the start of the batch, go into one entry. It is at least 1.
func (n numbering) fit(batch []engine.Proposal) int {
	bytes := 0
	for i := range min(len(batch), int(n)) {
		if bytes += len(batch[i].Data) + binary.MaxVarintLen32; bytes > packBytes {
			return max(i, 1)
		}
	}
	return min(len(batch), int(n))
}

// fill puts the proposals' data into the entries that pending.add made for them. Copying the
// data takes time, so fill is called without a lock.
func (n numbering) fill(batch []engine.Proposal, logs []raft.Log) {
	for i := 0; len(batch) > 0; i++ {
		of := n.fit(batch)
		logs[i] = entryOfProposals(batch[:of], logs[i].Extensions)
		batch = batch[of:]
	}
}

// entryOfProposals puts a batch of proposals into one entry. The tag becomes the entry's
// Extensions.
func entryOfProposals(batch []engine.Proposal, tag []byte) raft.Log {
	switch {
	case len(batch) > 1:
		tag[0] = extPacked
		return raft.Log{Data: pack(batch), Extensions: tag[:1]}
	case batch[0].Kind == engine.KindControl:
		tag[0] = extControl
		return raft.Log{Data: batch[0].Data, Extensions: tag[:1]}
	}
	return raft.Log{Data: batch[0].Data, Extensions: tag[:0]}
}

func pack(batch []engine.Proposal) []byte {
	size := 0
	for i := range batch {
		size += len(batch[i].Data) + binary.MaxVarintLen32
	}
	out := make([]byte, 0, size)
	for i := range batch {
		head := uint64(len(batch[i].Data)) << 1
		if batch[i].Kind == engine.KindControl {
			head |= 1
		}
		out = binary.AppendUvarint(out, head)
		out = append(out, batch[i].Data...)
	}
	return out
}

var errPacked = errors.New("an entry with several commands cannot be read: it is damaged, or the group is packed and is opened as one that is not")

// unpack appends a packed entry's commands, which share the entry's memory.
func (n numbering) unpack(l *raft.Log, into []engine.Entry) ([]engine.Entry, error) {
	rest := l.Data
	for i := 0; len(rest) > 0; i++ {
		head, used := binary.Uvarint(rest)
		if used <= 0 || i >= int(n) || head>>1 > uint64(len(rest)-used) {
			return into, errPacked
		}
		end := used + int(head>>1)
		e := engine.Entry{Position: n.at(l.Index, i), Term: engine.Term(l.Term), Kind: engine.KindCommand, Data: rest[used:end:end]}
		if head&1 != 0 {
			e.Kind = engine.KindControl
		}
		into, rest = append(into, e), rest[end:]
	}
	return into, nil
}
