package vsrwire

import (
	"encoding/binary"
	"fmt"
)

var le = binary.LittleEndian

// CorruptError means that bytes are not a valid encoding of this version. After a
// corrupt frame the connection must be dropped, because the beginning of the next frame
// is unknown. This does no harm: the protocol repeats all messages that matter.
type CorruptError struct {
	What string // frame, header, membership, log, snapshot, record
	Why  string
}

func (e *CorruptError) Error() string { return "wire: " + e.What + " is damaged: " + e.Why }

func corrupt(what, format string, args ...any) error {
	return &CorruptError{What: what, Why: fmt.Sprintf(format, args...)}
}

// cursor decodes fields one after the other. After an invalid field, all later fields
// are decoded as zero. The string "why" says what is wrong with the first invalid field.
type cursor struct {
	b   []byte
	why string
}

func (c *cursor) fail(why string) {
	if c.why == "" {
		c.why = why
	}
	c.b = nil
}

// err returns the first failure; nil if there was none.
func (c *cursor) err(what string) error {
	if c.why == "" {
		return nil
	}
	return &CorruptError{What: what, Why: c.why}
}

// next returns the next n bytes; nil if there are fewer.
func (c *cursor) next(n int) []byte {
	if len(c.b) < n {
		c.fail("it ends too early")
		return nil
	}
	b := c.b[:n:n]
	c.b = c.b[n:]
	return b
}

func (c *cursor) u8() uint8 {
	if b := c.next(1); b != nil {
		return b[0]
	}
	return 0
}

func (c *cursor) u16() uint16 {
	if b := c.next(2); b != nil {
		return le.Uint16(b)
	}
	return 0
}

func (c *cursor) u32() uint32 {
	if b := c.next(4); b != nil {
		return le.Uint32(b)
	}
	return 0
}

func (c *cursor) u64() uint64 {
	if b := c.next(8); b != nil {
		return le.Uint64(b)
	}
	return 0
}

// uvarint decodes a number of 1 to 10 bytes. Only the shortest form is valid, so that
// each value has one encoding.
func (c *cursor) uvarint() uint64 {
	x, n := binary.Uvarint(c.b)
	if n <= 0 || n > 1 && c.b[n-1] == 0 {
		c.fail("a number does not end or is longer than it must be")
		return 0
	}
	c.b = c.b[n:]
	return x
}

// flags decodes a byte of flags. Only the flags in the given mask are valid.
func (c *cursor) flags(known uint8) uint8 {
	f := c.u8()
	if f&^known != 0 {
		c.fail("a flag is unknown")
	}
	return f
}

// count validates the number of elements in a list, before memory is allocated for
// them. The parameter "size" is the size of the shortest possible element.
func (c *cursor) count(n, most, size int, things string) int {
	if n > most || n*size > len(c.b) {
		c.fail("there are more " + things + " than allowed")
		return 0
	}
	return n
}
