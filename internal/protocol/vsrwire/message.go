package vsrwire

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The field mask of a message tells which fields follow. Fields that are zero are left
// out. From and To are left out if they equal those of the previous message in the frame.
// This keeps heartbeats small, and gives each message exactly one encoding.
const (
	hasPair = 1 << iota // From and To
	hasView
	hasTarget
	hasOp
	hasCommit
	hasChecksum
	hasSeq
	hasNonce
	hasEntries
	hasData
	hasLog
	hasMembers
	hasSnapshot
	hasEnd
)

// endpoints are the sender and the receiver of a message.
type endpoints struct{ from, to vsr.ID }

func present(m *vsr.Message, before endpoints) uint16 {
	var mask uint16
	for _, x := range [...]struct {
		there bool
		flag  uint16
	}{
		{endpoints{m.From, m.To} != before, hasPair}, {m.View != 0, hasView}, {m.Target != 0, hasTarget}, {m.Op != 0, hasOp},
		{m.Commit != 0, hasCommit}, {m.Checksum != 0, hasChecksum}, {m.Seq != 0, hasSeq}, {m.Nonce != vsr.Nonce{}, hasNonce},
		{len(m.Entries) > 0, hasEntries}, {m.Data != nil, hasData}, {m.Log != nil, hasLog}, {m.Members != nil, hasMembers}, {m.Snapshot != nil, hasSnapshot},
	} {
		if x.there {
			mask |= x.flag
		}
	}
	return mask
}

// appendMessage appends a message without its bodies.
func appendMessage(dst []byte, group *[16]byte, before endpoints, m *vsr.Message) []byte {
	mask := present(m, before)
	dst = append(dst, group[:]...)
	dst = append(dst, byte(m.Kind))
	dst = le.AppendUint16(dst, mask)
	if mask&hasPair != 0 {
		dst = le.AppendUint64(dst, uint64(m.From))
		dst = le.AppendUint64(dst, uint64(m.To))
	}
	for _, x := range [...]uint64{uint64(m.View), uint64(m.Target), uint64(m.Op), uint64(m.Commit), m.Seq} {
		if x != 0 {
			dst = binary.AppendUvarint(dst, x)
		}
	}
	if mask&hasChecksum != 0 {
		dst = le.AppendUint64(dst, uint64(m.Checksum))
	}
	if mask&hasNonce != 0 {
		dst = le.AppendUint64(dst, m.Nonce.Hi)
		dst = le.AppendUint64(dst, m.Nonce.Lo)
	}
	return appendParts(dst, mask, m)
}

func appendParts(dst []byte, mask uint16, m *vsr.Message) []byte {
	if mask&hasEntries != 0 {
		dst = le.AppendUint16(dst, uint16(len(m.Entries)))
		for i := range m.Entries {
			dst = AppendHeader(dst, &m.Entries[i].Header)
		}
	}
	if mask&hasData != 0 {
		dst = le.AppendUint32(dst, uint32(len(m.Data)))
		dst = le.AppendUint64(dst, xxhash.Sum64(m.Data))
	}
	if mask&hasLog != 0 {
		dst = AppendLog(dst, m.Log)
	}
	if mask&hasMembers != 0 {
		dst = AppendMembership(dst, m.Members)
	}
	if mask&hasSnapshot != 0 {
		dst = AppendSnapshot(dst, m.Snapshot)
	}
	return dst
}

// bodiesNeed describes the part of the frame's bodies section that belongs to a message.
type bodiesNeed struct {
	bytes   int64  // of the entries' bodies and the data
	dataSum uint64 // checksum of the data
}

// message decodes the rest of a message after its group and kind, without the bodies.
func (c *cursor) message(kind vsr.Kind, before *endpoints) (*vsr.Message, bodiesNeed) {
	if kind == vsr.KindInvalid || kind > vsr.ViewOK {
		c.fail("the kind of a message is unknown")
		return nil, bodiesNeed{}
	}
	m := &vsr.Message{Kind: kind}
	mask := c.u16()
	if mask >= hasEnd {
		c.fail("a field of a message is unknown")
	}
	if mask&hasPair != 0 {
		own := endpoints{vsr.ID(c.u64()), vsr.ID(c.u64())}
		c.require(own != *before)
		*before = own
	}
	m.From, m.To = before.from, before.to
	m.View, m.Target = vsr.View(c.number(mask&hasView)), vsr.View(c.number(mask&hasTarget))
	m.Op, m.Commit, m.Seq = vsr.Op(c.number(mask&hasOp)), vsr.Op(c.number(mask&hasCommit)), c.number(mask&hasSeq)
	if mask&hasChecksum != 0 {
		m.Checksum = vsr.Checksum(c.u64())
		c.require(m.Checksum != 0)
	}
	if mask&hasNonce != 0 {
		m.Nonce = c.nonce()
		c.require(m.Nonce != vsr.Nonce{})
	}
	return m, c.parts(mask, m)
}

// require makes the decoding fail if ok is false. It rejects encodings that the encoder
// never produces.
func (c *cursor) require(ok bool) {
	if !ok {
		c.fail("a field is present that must be left out, or is missing")
	}
}

// number decodes a number that is present if flag is set.
func (c *cursor) number(flag uint16) uint64 {
	if flag == 0 {
		return 0
	}
	x := c.uvarint()
	c.require(x != 0)
	return x
}

func (c *cursor) parts(mask uint16, m *vsr.Message) bodiesNeed {
	var n bodiesNeed
	if mask&hasEntries != 0 {
		count := c.count(int(c.u16()), headersMax, HeaderSize, "entries")
		c.require(count != 0)
		m.Entries = make([]vsr.Entry, count)
		for i := range m.Entries {
			c.header(&m.Entries[i].Header)
			n.bytes += int64(m.Entries[i].Size)
		}
	}
	if mask&hasData != 0 {
		n.bytes += int64(c.u32())
		n.dataSum, m.Data = c.u64(), []byte{}
	}
	c.require(m.Kind != vsr.Chunk || m.Data != nil)
	if mask&hasLog != 0 {
		m.Log = &vsr.Log{}
		c.log(m.Log)
	}
	if mask&hasMembers != 0 {
		m.Members = &vsr.Membership{}
		c.membership(m.Members)
	}
	if mask&hasSnapshot != 0 {
		m.Snapshot = &vsr.Snapshot{}
		c.snapshot(m.Snapshot)
	}
	return n
}

// verifyHeaders verifies the checksum of every header in a message. Headers in a log
// and a snapshot may have no checksum, if only their op is known. Entries always have a
// checksum.
func verifyHeaders(m *vsr.Message, seed uint64) string {
	for i := range m.Entries {
		h := &m.Entries[i].Header
		if h.Sum(seed) != h.Checksum {
			return fmt.Sprintf("the header of entry %d does not match its checksum", h.Op)
		}
	}
	if m.Log != nil {
		for i := range m.Log.Headers {
			h := &m.Log.Headers[i]
			if h.Checksum != 0 && h.Sum(seed) != h.Checksum {
				return fmt.Sprintf("the header of op %d in a log does not match its checksum", h.Op)
			}
		}
	}
	if m.Snapshot != nil {
		if h := &m.Snapshot.Header; h.Checksum != 0 && h.Sum(seed) != h.Checksum {
			return fmt.Sprintf("the header of a snapshot at op %d does not match its checksum", h.Op)
		}
	}
	return ""
}

// encodable returns an error if the receiver could not decode the message, or would reject
// it.
func encodable(m *vsr.Message) error {
	switch {
	case m.Kind == vsr.KindInvalid || m.Kind > vsr.ViewOK:
		return errors.New("its kind is unknown")
	case len(m.Entries) > headersMax:
		return fmt.Errorf("%d entries are more than %d: send them in parts", len(m.Entries), headersMax)
	case m.Kind == vsr.Chunk && m.Data == nil:
		return errors.New("its data is missing: read it from the snapshot first")
	case uint64(len(m.Data)) > sectionMax:
		return fmt.Errorf("%d bytes of data are more than %d: send them in parts", len(m.Data), sectionMax)
	}
	for i := range m.Entries {
		x := &m.Entries[i]
		switch {
		case x.Checksum == 0:
			return fmt.Errorf("entry %d has no checksum", x.Op)
		case uint64(len(x.Body)) != uint64(x.Size):
			return fmt.Errorf("entry %d has %d of its %d bytes: read its body from the journal first", x.Op, len(x.Body), x.Size)
		}
	}
	if l := m.Log; l != nil && (len(l.Headers) > headersMax || len(l.Claims) != len(l.Headers)) {
		return fmt.Errorf("its log has %d headers and %d claims", len(l.Headers), len(l.Claims))
	}
	if m.Members != nil && !decodable(m.Members) || m.Snapshot != nil && !decodable(&m.Snapshot.Members) {
		return errors.New("its membership has too many members, or a name that is too long, or an unknown role")
	}
	return nil
}

func decodable(m *vsr.Membership) bool {
	for i := range m.Members {
		if x := &m.Members[i]; len(x.Name) > nameMax || x.Role != vsr.Voter && x.Role != vsr.Learner {
			return false
		}
	}
	return len(m.Members) <= membersMax && len(m.Previous) <= membersMax
}
