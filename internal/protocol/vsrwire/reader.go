package vsrwire

import (
	"errors"
	"fmt"
	"io"

	"github.com/cespare/xxhash/v2"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Limits are the largest sizes of a frame's sections. They are checked before memory is
// allocated.
type Limits struct{ Control, Bodies int }

// Item is one message or hello of a frame. Both pointers are nil if the receiver does
// not have the group.
type Item struct {
	Group   [16]byte
	Message *vsr.Message
	Hello   *Hello
	Bytes   int // approximate memory use
}

// Reader reads frames from a connection. It is not safe for concurrent use.
type Reader struct {
	src    source
	limits Limits
	items  []Item
	needs  []bodiesNeed // one for each item
	err    error
}

// NewReader returns a reader that reads ahead from r.
func NewReader(r io.Reader, l Limits) *Reader {
	return &Reader{src: source{r: r, buf: make([]byte, sourceSize)}, limits: l}
}

// Next reads the next frame. The following call reuses the slice, but the caller may keep the
// messages. Each message has its own allocation for its bodies, so a message that the caller
// keeps does not hold the bodies of other messages in memory.
//
// The function "seed" must return the [vsr.Seed] of a group, or false if the group is
// unknown. All checksums are verified, except those of unknown groups.
//
// The error is io.EOF if the connection ended between two frames, a [CorruptError] if
// the bytes are not a valid frame, and otherwise the connection's error. After an error
// the connection must be dropped.
func (r *Reader) Next(seed func(group [16]byte) (uint64, bool)) ([]Item, error) {
	if r.err != nil {
		return nil, r.err
	}
	clear(r.items)
	r.items, r.needs = r.items[:0], r.needs[:0]
	if r.err = r.next(seed); r.err != nil {
		return nil, r.err
	}
	return r.items, nil
}

func (r *Reader) next(seed func([16]byte) (uint64, bool)) error {
	head, err := r.src.peek(headSize)
	if err != nil {
		if err == io.EOF && r.src.start == r.src.end {
			return io.EOF
		}
		return cutShort(err)
	}
	control, left, err := r.head(head)
	if err != nil {
		return err
	}
	frame, err := r.src.take(headSize + control)
	if err != nil {
		return cutShort(err)
	}
	if frameSum(frame) != le.Uint64(frame[16:]) {
		return corrupt("frame", "its checksum does not match")
	}
	if err := r.control(frame[headSize:], left, seed); err != nil {
		return err
	}
	for i := range r.items {
		if err := r.bodies(&r.items[i], &r.needs[i]); err != nil {
			return err
		}
	}
	return nil
}

// cutShort is the error for a connection that ended within a frame.
func cutShort(err error) error {
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("wire: the connection ended within a frame: %w", err)
}

// head validates a frame's head and returns the lengths of the sections.
func (r *Reader) head(b []byte) (control int, bodies int64, err error) {
	c, d := le.Uint32(b[8:]), le.Uint32(b[12:])
	switch {
	case le.Uint32(b) != magic:
		err = corrupt("frame", "it does not begin with the magic number")
	case le.Uint16(b[4:]) != Version:
		err = corrupt("frame", "it is of version %d, this program reads version %d: run the same release on both nodes", le.Uint16(b[4:]), Version)
	case le.Uint16(b[6:]) != 0:
		err = corrupt("frame", "it has unknown flags %#x", le.Uint16(b[6:]))
	case c == 0:
		err = corrupt("frame", "it is empty")
	case uint64(c) > uint64(r.limits.Control) || uint64(d) > uint64(r.limits.Bodies):
		err = corrupt("frame", "it has %d bytes of control and %d of bodies; the limits are %d and %d", c, d, r.limits.Control, r.limits.Bodies)
	}
	return int(c), int64(d), err
}

// control decodes the items, without their bodies.
func (r *Reader) control(b []byte, bodies int64, seed func([16]byte) (uint64, bool)) error {
	c := cursor{b: b}
	var before endpoints
	var last [16]byte
	var sum uint64
	var known bool
	var wanted int64
	for len(c.b) > 0 {
		it, n := c.item(&before)
		if c.why != "" {
			return corrupt("frame", "item %d: %s", len(r.items), c.why)
		}
		wanted += n.bytes
		if len(r.items) == 0 || it.Group != last {
			last = it.Group
			sum, known = seed(last)
		}
		switch {
		case !known:
			it = Item{Group: last}
		case it.Message != nil:
			if why := verifyHeaders(it.Message, sum); why != "" {
				return corrupt("frame", "item %d: %s", len(r.items), why)
			}
			it.Bytes = size(it.Message, &n)
		default:
			it.Bytes = helloBytes
		}
		r.items, r.needs = append(r.items, it), append(r.needs, n)
	}
	if wanted != bodies {
		return corrupt("frame", "it has %d bytes of bodies, but its messages need %d", bodies, wanted)
	}
	return nil
}

func (c *cursor) item(before *endpoints) (it Item, n bodiesNeed) {
	copy(it.Group[:], c.next(len(it.Group)))
	if kind := c.u8(); kind == HelloKind {
		it.Hello = c.hello(it.Group)
	} else {
		it.Message, n = c.message(vsr.Kind(kind), before)
	}
	return it, n
}

// Approximate memory use of the decoded values.
const (
	messageBytes = 256
	helloBytes   = 192
	entryBytes   = 112
	headerBytes  = 80
	memberBytes  = 40
)

func size(m *vsr.Message, n *bodiesNeed) int {
	sum := messageBytes + int(n.bytes) + entryBytes*len(m.Entries)
	if m.Log != nil {
		sum += messageBytes + headerBytes*len(m.Log.Headers)
	}
	if m.Members != nil {
		sum += messageBytes + membersSize(m.Members)
	}
	if m.Snapshot != nil {
		sum += messageBytes + membersSize(&m.Snapshot.Members)
	}
	return sum
}

func membersSize(m *vsr.Membership) int {
	sum := memberBytes * (len(m.Members) + len(m.Previous))
	for i := range m.Members {
		sum += len(m.Members[i].Name)
	}
	return sum
}

// bodies reads and verifies the bodies of one item.
func (r *Reader) bodies(it *Item, n *bodiesNeed) error {
	m := it.Message
	if m == nil {
		if err := r.src.skip(n.bytes); err != nil {
			return cutShort(err)
		}
		return nil
	}
	b, err := r.src.takeCopy(int(n.bytes))
	if err != nil {
		return cutShort(err)
	}
	for i := range m.Entries {
		x := &m.Entries[i]
		if x.Size > 0 {
			x.Body, b = b[:x.Size:x.Size], b[x.Size:]
		}
		if vsr.BodySum(x.Body) != x.BodyChecksum {
			return corrupt("frame", "the body of entry %d does not match its checksum", x.Op)
		}
	}
	if m.Data != nil {
		m.Data = b
		if xxhash.Sum64(b) != n.dataSum {
			return corrupt("frame", "the data of a chunk does not match its checksum")
		}
	}
	return nil
}
