package codec

import (
	"encoding/binary"

	"github.com/diarchy/diarchy/framework/engine"
)

// A durable machine stores an encoded HostRecord with its data, and returns it from Open.
// The record says up to which position and command number the machine has stored
// everything. It also has the skipped commands and ticks. To find out how far the machine is,
// compare positions and not command numbers: a restored backup changes the numbers, but
// positions always increase.
const (
	hostFormat   = 1
	HostHeadSize = 1 + 8 + 8 + 16
)

// A HostRecord says how far a durable machine is.
type HostRecord struct {
	Number             uint64
	At                 engine.Position
	Group              engine.UUID
	Skipped, SkippedAt []uint64
}

// Encode returns the value of fsm.Batch.Host.
func (r HostRecord) Encode() []byte {
	b := append(make([]byte, 0, HostHeadSize+1), hostFormat)
	b = binary.LittleEndian.AppendUint64(b, uint64(r.At))
	b = binary.LittleEndian.AppendUint64(b, r.Number)
	b = append(b, r.Group[:]...)
	return AppendNumbers(AppendNumbers(b, r.Skipped), r.SkippedAt)
}

// ReadHostRecord decodes a record. It returns false for any other bytes.
func ReadHostRecord(b []byte) (r HostRecord, ok bool) {
	d := Decoder{Rest: b}
	format := d.Byte()
	r.At, r.Number = engine.Position(d.Uint64()), d.Uint64()
	copy(r.Group[:], d.Take(len(r.Group)))
	r.Skipped, r.SkippedAt = d.Numbers(), d.Numbers()
	return r, format == hostFormat && d.Ended()
}
