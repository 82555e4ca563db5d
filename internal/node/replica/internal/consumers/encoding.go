package consumers

import (
	"encoding/binary"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// Capture returns the table's bytes without copying the backlogs. They stay valid while the table changes. The first
// piece describes the consumers, and the others are the blocks of their backlogs. A table that was never used has none.
func (t *Table) Capture() [][]byte {
	if t.last.IsZero() && t.lastTurn == 0 {
		return nil
	}
	pieces := [][]byte{nil}
	b := binary.AppendUvarint(appendID(nil, t.last), t.lastTurn)
	for c := range t.All() {
		b = codec.AppendBytes(codec.AppendBytes(b, []byte(c.name)), []byte(c.topic))
		b = append(b, codec.BoolByte(c.isPrefix), codec.BoolByte(c.isRewound))
		b = appendID(appendID(appendID(b, c.acked), c.position), c.survived)
		b = binary.AppendUvarint(appendTurn(b, c.Turn), uint64(len(c.forks)))
		for _, f := range c.forks {
			b = binary.LittleEndian.AppendUint64(appendID(b, f.after), uint64(f.time))
		}
		b = binary.AppendUvarint(b, uint64(c.backlog.blocks()))
		for i := range c.backlog.blocks() {
			pieces = append(pieces, c.backlog.block(i))
		}
	}
	pieces[0] = b
	return pieces
}

var errDamaged = codec.Damaged("the consumers")

// Load fills an empty table with what Capture has returned. It clears the slice as it goes, so that a backlog is not in memory twice.
func (t *Table) Load(pieces [][]byte) error {
	if len(pieces) == 0 {
		return nil
	}
	d, blocks := &codec.Decoder{Rest: pieces[0]}, pieces[1:]
	*t = Table{last: readID(d), lastTurn: d.Uvarint()}
	for len(d.Rest) > 0 {
		c := Consumer{
			name: string(d.Bytes()), topic: string(d.Bytes()), isPrefix: d.Byte() != 0, isRewound: d.Byte() != 0,
			acked: readID(d), position: readID(d), survived: readID(d), Turn: readTurn(d),
		}
		for range d.Count(1) {
			c.forks = append(c.forks, fork{readID(d), int64(d.Uint64())})
		}
		n := d.Uvarint()
		if i, _ := t.search(c.name); i < len(t.list) || service.ValidName(c.name) != nil || n > uint64(len(blocks)) || !c.load(blocks[:n]) {
			return errDamaged
		}
		t.list, blocks = append(t.list, c), blocks[n:]
	}
	if d.Bad || len(blocks) > 0 || t.Verify() != nil {
		return errDamaged
	}
	return nil
}

func (c *Consumer) load(blocks [][]byte) bool {
	c.newest = c.position
	for i, block := range blocks {
		for d := (codec.Decoder{Rest: block}); len(d.Rest) > 0; {
			r := readRecord(&d)
			if d.Bad || r.id.Compare(c.newest) <= 0 {
				return false
			}
			c.backlog.push(r.bytes)
			c.newest = r.id
		}
		blocks[i] = nil
	}
	return true
}
