package keys

import (
	"bytes"
	"encoding/binary"

	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// A Record is a key with its command's number, time and result.
type Record struct {
	codec.Key
	Number uint64
	Time   int64
	Result
}

// A block holds up to blockRecords records, oldest first. Its bytes never change once they are written, so a snapshot
// can share them. They have no pointers for the garbage collector to follow.
//
// Each record has a head of a fixed size. Its integers are little-endian:
//
//	28 bytes  the codec.Key
//	8 bytes   number
//	8 bytes   time
//	4 bytes   offset of its Result in "results"
type block struct {
	heads, results []byte
	weight         int // of all its results
}

const (
	blockRecords = 1024
	timeOffset   = codec.KeyBytes + 8
	headBytes    = timeOffset + 8 + 4
)

func (b *block) len() int { return len(b.heads) / headBytes }

func (b *block) add(r *Record) {
	b.heads = binary.LittleEndian.AppendUint64(r.Key.Append(b.heads), r.Number)
	b.heads = binary.LittleEndian.AppendUint64(b.heads, uint64(r.Time))
	b.heads = binary.LittleEndian.AppendUint32(b.heads, uint32(len(b.results)))
	b.results = r.Result.Append(b.results)
	if r.weight() <= ResultBytesMax {
		b.weight += r.weight()
	}
	if b.len() == blockRecords { // release the spare capacity
		b.results = bytes.Clone(b.results)
	}
}

func (b *block) time(i int) int64 {
	return int64(binary.LittleEndian.Uint64(b.heads[i*headBytes+timeOffset:]))
}

// record returns false if the bytes are damaged, which only those from outside can be.
func (b *block) record(i int) (Record, bool) {
	head, results := codec.Decoder{Rest: b.heads[i*headBytes:]}, codec.Decoder{Rest: b.results}
	r := Record{Key: head.Key(), Number: head.Uint64(), Time: int64(head.Uint64())}
	results.Take(int(binary.LittleEndian.Uint32(head.Rest)))
	r.Result = ReadResult(&results)
	return r, !results.Bad
}

// from returns a copy that lacks the records before the given one.
func (b *block) from(first int) (rest block) {
	for i := first; i < b.len(); i++ {
		r, _ := b.record(i)
		rest.add(&r)
	}
	return rest
}

// without returns a copy that lacks the oldest long results, with at least the given weight if there are so many.
func (b *block) without(weight int) (next block) {
	next.heads = make([]byte, 0, len(b.heads))
	next.results = make([]byte, 0, len(b.results)-min(weight, b.weight))
	for i := range b.len() {
		r, _ := b.record(i)
		if weight > 0 && r.weight() > 0 {
			weight -= r.weight()
			r.drop()
		}
		next.add(&r)
	}
	return next
}
