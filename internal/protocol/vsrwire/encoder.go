package vsrwire

import (
	"fmt"
	"net"

	"github.com/cespare/xxhash/v2"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// A frame is what a sender writes to a peer in one go. It can hold messages of any
// number of groups, so that idle groups share one frame (D19):
//
//	head      24 bytes: magic, version, lengths of the sections, checksum
//	control   the messages, without the bodies of entries and the data of chunks
//	bodies    the bodies and the data, in the same order
//
// The frame's checksum is that of head and control. Each body has a checksum in its header,
// and the data of a chunk has one in its message. So the encoder does not hash the bodies
// again. It copies only small bodies.
const (
	headSize = 24
	magic    = 'D' | 'V'<<8 | 'S'<<16 | 'R'<<24

	// Version is the version of the wire format. Frames of other versions are rejected.
	Version = 1

	sectionMax = 1<<31 - 1
	smallBody  = 4 << 10 // smaller bodies are copied, to write fewer buffers
	keepMax    = 4 << 20 // larger buffers are released after use
)

// Encoder builds frames, one after the other, in the same memory. The zero value is
// ready to use. It is not safe for concurrent use.
type Encoder struct {
	buf    []byte // head and control; Frame appends the small bodies
	refs   [][]byte
	bodies int // bytes in refs
	before endpoints
}

// Reset begins the next frame and releases all bodies.
func (e *Encoder) Reset() {
	clear(e.refs)
	if cap(e.buf) > keepMax {
		e.buf = nil
	}
	*e = Encoder{buf: e.buf[:0], refs: e.refs[:0]}
}

// Empty reports whether nothing has been added since Reset.
func (e *Encoder) Empty() bool { return len(e.buf) == 0 }

// Len returns the present size of the frame.
func (e *Encoder) Len() int { return len(e.buf) + e.bodies }

// Add appends a message. Add does not copy the bodies, so they must not change until
// Reset. If Add returns an error, the frame is unchanged.
func (e *Encoder) Add(group [16]byte, m *vsr.Message) error {
	if err := encodable(m); err != nil {
		return fmt.Errorf("wire: %s to replica %x not sent: %w", m.Kind, uint64(m.To), err)
	}
	bodies := len(m.Data)
	for i := range m.Entries {
		bodies += len(m.Entries[i].Body)
	}
	if e.Len()+bodies > sectionMax {
		return fmt.Errorf("wire: %s to replica %x not sent: the frame would be too large: send the frame before adding it", m.Kind, uint64(m.To))
	}
	e.begin()
	e.buf = appendMessage(e.buf, &group, e.before, m)
	e.before = endpoints{m.From, m.To}
	e.bodies += bodies
	for i := range m.Entries {
		e.addBody(m.Entries[i].Body)
	}
	e.addBody(m.Data)
	return nil
}

// AddHello appends a hello.
func (e *Encoder) AddHello(h *Hello) {
	e.begin()
	e.buf = appendHello(e.buf, h)
}

// begin reserves space for the head.
func (e *Encoder) begin() {
	if len(e.buf) == 0 {
		e.buf = append(e.buf, make([]byte, headSize)...)
	}
}

func (e *Encoder) addBody(body []byte) {
	if len(body) > 0 {
		e.refs = append(e.refs, body)
	}
}

// Frame appends the frame's buffers to the given list. Small bodies share buffers, and
// large ones are not copied. The buffers are valid until Reset. An empty frame has no
// buffers.
func (e *Encoder) Frame(into net.Buffers) net.Buffers {
	if e.Empty() {
		return into
	}
	e.seal()
	b, given := e.buf, 0
	for _, body := range e.refs {
		if len(body) < smallBody {
			b = append(b, body...)
			continue
		}
		if len(b) > given {
			into = append(into, b[given:len(b):len(b)])
			given = len(b)
		}
		into = append(into, body)
	}
	if len(b) > given {
		into = append(into, b[given:len(b):len(b)])
	}
	e.buf = b[:len(e.buf)] // b may have been reallocated; the buffers that were appended before still point to the old memory
	return into
}

// seal fills in the head.
func (e *Encoder) seal() {
	head := e.buf[:headSize]
	le.PutUint32(head, magic)
	le.PutUint16(head[4:], Version)
	le.PutUint16(head[6:], 0)
	le.PutUint32(head[8:], uint32(len(e.buf)-headSize))
	le.PutUint32(head[12:], uint32(e.bodies))
	le.PutUint64(head[16:], frameSum(e.buf))
}

// frameSum is the checksum of a frame's head and control section.
func frameSum(b []byte) uint64 {
	var d xxhash.Digest
	d.Reset()
	_, _ = d.Write(b[:16]) // hashes never return an error
	_, _ = d.Write(b[headSize:])
	return d.Sum64()
}
