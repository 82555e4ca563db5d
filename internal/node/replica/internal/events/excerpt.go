package events

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// An Excerpt has the newest events of a ring at one moment. Any goroutine may use it.
type Excerpt struct {
	floor, last service.EventPosition
	blocks      []block
}

// Excerpt returns the newest blocks that fit into so many bytes. It copies no event.
func (r *Ring) Excerpt(bytes int) Excerpt {
	r.mu.Lock()
	defer r.mu.Unlock()
	x := Excerpt{floor: r.floor, last: r.last}
	for _, b := range slices.Backward(r.blocks) {
		if bytes -= b.size(); bytes < 0 {
			x.floor = b.events[len(b.events)-1].position(r.floor.History)
			break
		}
		x.blocks = append(x.blocks, *b)
	}
	slices.Reverse(x.blocks)
	return x
}

// IsEmpty reports whether the excerpt has no event.
func (x Excerpt) IsEmpty() bool { return len(x.blocks) == 0 }

// Encode returns the input of Refill, for the snapshot of the same moment: a label, the floor, the events, and a checksum.
func (x Excerpt) Encode(snapshot engine.Position) []byte {
	out := appendPosition(label(snapshot, x.last), x.floor)
	for _, b := range x.blocks {
		for i := range b.events {
			e := &b.events[i]
			out = binary.AppendUvarint(appendPosition(out, e.position(x.last.History)), uint64(e.time))
			out = codec.AppendBytes(out, b.text[e.start:][:e.topicBytes])
			out = codec.AppendBytes(out, b.text[e.start+uint32(e.topicBytes):][:e.dataBytes])
			out = append(out, codec.BoolByte(e.tooLarge))
		}
	}
	return binary.LittleEndian.AppendUint32(out, crc32.ChecksumIEEE(out))
}

// label names the format, and the state that the events lead to.
func label(snapshot engine.Position, last service.EventPosition) []byte {
	return appendPosition(binary.AppendUvarint(append([]byte("events1"), last.History[:]...), uint64(snapshot)), last)
}

func appendPosition(b []byte, p service.EventPosition) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(b, p.Number), uint64(p.Tick)), uint64(p.Count))
}

// Refill puts an encoded Excerpt into a ring that has just started again at a snapshot. It ignores one that is corrupt,
// or that belongs to another state.
func (r *Ring) Refill(encoded []byte, snapshot engine.Position) {
	end := len(encoded) - crc32.Size
	if end < 0 || crc32.ChecksumIEEE(encoded[:end]) != binary.LittleEndian.Uint32(encoded[end:]) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	body, ok := bytes.CutPrefix(encoded[:end], label(snapshot, r.last))
	if !ok {
		return
	}
	d, read := codec.Decoder{Rest: body}, NewRing(r.max)
	position := func() service.EventPosition {
		return service.EventPosition{History: r.last.History, Number: d.Uvarint(), Tick: engine.Position(d.Uvarint()), Count: uint32(d.Uvarint())}
	}
	for read.RestartAt(position()); !d.Bad && len(d.Rest) > 0; {
		at, groupTime := position(), int64(d.Uvarint())
		o := fsm.Output{Topic: string(d.Bytes()), Data: d.Bytes()}
		if d.Byte() != 0 {
			o.Err = "too large"
		}
		read.Add(at, groupTime, &o)
	}
	if !d.Bad && read.last == r.last {
		r.floor, r.blocks, r.bytes = read.floor, read.blocks, read.bytes
	}
}
