package vsrwire

import "github.com/diarchy/diarchy/vsrengine/vsr"

// HeaderSize is the size of an encoded header. Headers have the same encoding on the wire and
// on disk, so the same checksum is valid for both.
const HeaderSize = 72

// AppendHeader appends a header. It does not compute the checksum.
func AppendHeader(dst []byte, h *vsr.Header) []byte {
	dst = le.AppendUint64(dst, uint64(h.Checksum))
	dst = le.AppendUint64(dst, uint64(h.BodyChecksum))
	dst = le.AppendUint64(dst, uint64(h.Parent))
	dst = le.AppendUint64(dst, uint64(h.View))
	dst = le.AppendUint64(dst, uint64(h.Op))
	dst = le.AppendUint64(dst, uint64(h.First))
	dst = le.AppendUint64(dst, uint64(h.Time))
	dst = le.AppendUint32(dst, h.Count)
	dst = le.AppendUint32(dst, h.Size)
	return le.AppendUint64(dst, uint64(h.Kind)) // one byte for the kind, then seven zero bytes
}

// DecodeHeader decodes the header at the beginning of b. It does not verify the
// checksum, because the checksum depends on the group.
func DecodeHeader(b []byte) (vsr.Header, error) {
	c := cursor{b: b}
	var h vsr.Header
	c.header(&h)
	return h, c.err("header")
}

func (c *cursor) header(h *vsr.Header) {
	b := c.next(HeaderSize)
	if b == nil {
		return
	}
	kind := le.Uint64(b[64:])
	if kind > uint64(vsr.KindNoop) {
		c.fail("the kind of an entry is unknown, or the padding after it is not zero")
		return
	}
	*h = vsr.Header{
		Checksum: vsr.Checksum(le.Uint64(b)), BodyChecksum: vsr.Checksum(le.Uint64(b[8:])), Parent: vsr.Checksum(le.Uint64(b[16:])),
		View: vsr.View(le.Uint64(b[24:])), Op: vsr.Op(le.Uint64(b[32:])), First: vsr.Position(le.Uint64(b[40:])), Time: int64(le.Uint64(b[48:])),
		Count: le.Uint32(b[56:]), Size: le.Uint32(b[60:]), Kind: vsr.EntryKind(kind),
	}
}
