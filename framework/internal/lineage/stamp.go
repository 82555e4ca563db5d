package lineage

import (
	"encoding/binary"
	"errors"
)

// A stamp is what one node shows another. Its bytes are big-endian integers of 64 bits: the fields in their order,
// with two for each mark.
type stamp struct {
	start    uint64 // of the sender's process
	began    int64  // when that has started, in nanoseconds since 1970
	standing standing
	yours    Mark // the newest that the sender has of the receiver
	past     Past
}

// standing is what a node knows of itself.
type standing uint64

const (
	sound   standing = iota
	refused          // it is a copy
	ended            // it is a copy, and has yielded to a twin
)

const (
	stampFixedWords = 6
	wordBytes       = 8
)

var errStamp = errors.New("the node's past cannot be decoded")

func (s stamp) encode() []byte {
	words := []uint64{s.start, uint64(s.began), uint64(s.standing), s.yours.Start, s.yours.Count, s.past.Floor}
	for _, m := range s.past.Starts {
		words = append(words, m.Start, m.Count)
	}
	b := make([]byte, 0, len(words)*wordBytes)
	for _, w := range words {
		b = binary.BigEndian.AppendUint64(b, w)
	}
	return b
}

// decodeStamp takes no bytes for the stamp of a node that has no past, as below level.Lineage.
func decodeStamp(b []byte) (stamp, error) {
	if len(b) == 0 {
		return stamp{}, nil
	}
	marks := len(b) - stampFixedWords*wordBytes
	if marks < 0 || marks%(2*wordBytes) != 0 || marks > startsMax*2*wordBytes {
		return stamp{}, errStamp
	}
	word := func(i int) uint64 { return binary.BigEndian.Uint64(b[i*wordBytes:]) }
	s := stamp{start: word(0), began: int64(word(1)), standing: standing(word(2)), yours: Mark{word(3), word(4)}, past: Past{Floor: word(5)}}
	for i := stampFixedWords; i < len(b)/wordBytes; i += 2 {
		s.past.Starts = append(s.past.Starts, Mark{word(i), word(i + 1)})
	}
	return s, nil
}

// follows reports whether the sender has gone through a mark. A process may have made the mark after it
// had sent the stamp.
func (s stamp) follows(m Mark) bool { return s.past.Has(m) || s.start == m.Start }
