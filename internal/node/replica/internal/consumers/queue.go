package consumers

import (
	"encoding/binary"
	"iter"
	"slices"
	"sort"

	"github.com/cespare/xxhash/v2"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// A record is an event in a queue. Its slices share the queue's memory. Its bytes are:
//
//	the id: 2 uvarints and 8 bytes
//	8 bytes   time
//	1 byte    1 if it is oversized
//	the topic and the data, each after its length
type record struct {
	id          service.EventID
	time        int64
	isOversized bool
	topic, data []byte
	bytes       []byte
}

func appendID(b []byte, id service.EventID) []byte {
	b = binary.AppendUvarint(binary.AppendUvarint(b, id.Number), id.Ordinal)
	return binary.LittleEndian.AppendUint64(b, id.History)
}

func readID(d *codec.Decoder) service.EventID {
	return service.EventID{Number: d.Uvarint(), Ordinal: d.Uvarint(), History: d.Uint64()}
}

func (r *record) append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(appendID(b, r.id), uint64(r.time))
	b = append(b, codec.BoolByte(r.isOversized))
	return codec.AppendBytes(codec.AppendBytes(b, r.topic), r.data)
}

func readRecord(d *codec.Decoder) record {
	start := d.Rest
	r := record{id: readID(d), time: int64(d.Uint64()), isOversized: d.Byte() != 0, topic: d.Bytes(), data: d.Bytes()}
	r.bytes = start[:len(start)-len(d.Rest)]
	return r
}

// blockBytes is the size of a block, unless it has a single record that is longer.
const blockBytes = 64 << 10

// A queue is a consumer's backlog: records in blocks, oldest first. Nothing that a copy of it can reach is ever
// changed, so readers and snapshots need no lock. Only the original may grow.
type queue struct {
	full    [][]byte
	open    []byte // the last block; empty only if the queue is
	dropped int    // bytes at the start of the first block

	count, bytes int
	digest       uint64 // the sum of the records' hashes
}

func (q *queue) push(record []byte) {
	if len(q.open) > 0 && len(q.open)+len(record) > blockBytes {
		if len(q.open) < cap(q.open)*3/4 {
			q.open = slices.Clone(q.open)
		}
		q.full, q.open = append(q.full, q.open), make([]byte, 0, max(blockBytes, len(record)))
	}
	q.open = append(q.open, record...)
	q.count++
	q.bytes += len(record)
	q.digest += xxhash.Sum64(record)
}

func (q *queue) blocks() int { return len(q.full) + min(len(q.open), 1) }

// block returns the records that are left of a block. There is at least one.
func (q *queue) block(i int) []byte {
	b := q.open
	if i < len(q.full) {
		b = q.full[i]
	}
	if i == 0 {
		b = b[q.dropped:]
	}
	return slices.Clip(b)
}

func (q *queue) firstOf(block int) record { return readRecord(&codec.Decoder{Rest: q.block(block)}) }

// from returns the records that are not before an id.
func (q *queue) from(id service.EventID) iter.Seq[record] {
	return func(yield func(record) bool) {
		later := sort.Search(q.blocks(), func(i int) bool { return q.firstOf(i).id.Compare(id) > 0 })
		for i := max(later-1, 0); i < q.blocks(); i++ {
			for d := (codec.Decoder{Rest: q.block(i)}); len(d.Rest) > 0; {
				if r := readRecord(&d); r.id.Compare(id) >= 0 && !yield(r) {
					return
				}
			}
		}
	}
}

func (q *queue) has(id service.EventID) bool {
	for r := range q.from(id) {
		return r.id == id
	}
	return false
}

// dropThrough removes the records that are not after an id.
func (q *queue) dropThrough(id service.EventID) {
	before := len(q.full)
	for q.count > 0 {
		r := q.firstOf(0)
		if r.id.Compare(id) > 0 {
			break
		}
		q.count--
		q.bytes -= len(r.bytes)
		q.digest -= xxhash.Sum64(r.bytes)
		q.dropped += len(r.bytes)
		if len(q.full) > 0 && q.dropped == len(q.full[0]) {
			q.full, q.dropped = q.full[1:], 0
		}
	}
	if q.count == 0 {
		*q = queue{}
	} else if len(q.full) < before {
		q.full = slices.Clone(q.full) // the old array keeps the dropped blocks alive
	}
}
