package codec

import (
	"encoding/binary"
	"fmt"
)

// BoolByte returns 1 or 0.
func BoolByte(b bool) byte {
	if b {
		return 1
	}
	return 0
}

// AppendBytes appends p after its length.
func AppendBytes(b, p []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(p))), p...)
}

// AppendNumbers appends a list after its length.
func AppendNumbers(b []byte, ns []uint64) []byte {
	b = binary.AppendUvarint(b, uint64(len(ns)))
	for _, n := range ns {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

// Decoder reads the framework's own encodings. After the first error, the field Bad is
// true and every read returns zero, so that one check at the end is enough.
type Decoder struct {
	Rest []byte // not read yet
	Bad  bool
}

// Fail marks the input as damaged.
func (d *Decoder) Fail() {
	d.Bad, d.Rest = true, nil
}

// Ended reports whether all bytes were read, without an error.
func (d *Decoder) Ended() bool { return !d.Bad && len(d.Rest) == 0 }

// Uvarint reads a number of variable length.
func (d *Decoder) Uvarint() uint64 {
	v, n := binary.Uvarint(d.Rest)
	if n <= 0 {
		d.Fail()
		return 0
	}
	d.Rest = d.Rest[n:]
	return v
}

// Take reads n bytes, which share the input's memory.
func (d *Decoder) Take(n int) []byte {
	if n < 0 || n > len(d.Rest) {
		d.Fail()
		return nil
	}
	p := d.Rest[:n]
	d.Rest = d.Rest[n:]
	return p
}

// Byte reads one byte.
func (d *Decoder) Byte() byte {
	if p := d.Take(1); p != nil {
		return p[0]
	}
	return 0
}

// Uint64 reads 8 bytes, little-endian.
func (d *Decoder) Uint64() uint64 {
	if p := d.Take(8); p != nil {
		return binary.LittleEndian.Uint64(p)
	}
	return 0
}

// Bytes reads what AppendBytes wrote. The result shares the input's memory.
func (d *Decoder) Bytes() []byte {
	n := d.Uvarint()
	if n > uint64(len(d.Rest)) {
		d.Fail()
		return nil
	}
	return d.Take(int(n))
}

// Numbers reads what AppendNumbers wrote.
func (d *Decoder) Numbers() []uint64 {
	var ns []uint64
	for range d.Count(1) {
		ns = append(ns, d.Uvarint())
	}
	return ns
}

// Count reads the number of items that follow. The parameter "least" is the minimum length of
// an item. If the remaining bytes are too few for that number of items, the input is damaged.
func (d *Decoder) Count(least int) int {
	n := d.Uvarint()
	if n > uint64(len(d.Rest)/least) {
		d.Fail()
		return 0
	}
	return int(n)
}

// DamagedError reports stored bytes that differ from those written.
type DamagedError struct{ What string }

func (e *DamagedError) Error() string { return "damaged: " + e.What }

// Damaged returns a *DamagedError.
func Damaged(format string, args ...any) error { return &DamagedError{fmt.Sprintf(format, args...)} }
