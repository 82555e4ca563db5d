package vsrwire

import "github.com/diarchy/diarchy/vsrengine/vsr"

// This file encodes the values that messages and files consist of. Each encoding
// determines its own length, so a decoder also returns the bytes after the value. A
// caller that expects no more bytes must check that the rest is empty. The Append
// functions do not check the limits below, but a value beyond them cannot be
// decoded.

// Limits for decoding, checked before memory is allocated.
const (
	headersMax = 4096
	membersMax = 1024
	nameMax    = vsr.NameBytesMax
)

const memberSize = 11 // without the name

// AppendMembership appends a membership.
func AppendMembership(dst []byte, m *vsr.Membership) []byte {
	dst = le.AppendUint64(dst, m.Epoch)
	dst = le.AppendUint64(dst, m.First)
	dst = le.AppendUint64(dst, uint64(m.Op))
	dst = le.AppendUint64(dst, uint64(m.Sum))
	dst = le.AppendUint64(dst, uint64(m.Lineage))
	dst = le.AppendUint16(dst, uint16(len(m.Members)))
	dst = le.AppendUint16(dst, uint16(len(m.Previous)))
	for i := range m.Members {
		x := &m.Members[i]
		dst = le.AppendUint64(dst, uint64(x.ID))
		dst = append(dst, byte(x.Role))
		dst = le.AppendUint16(dst, uint16(len(x.Name)))
		dst = append(dst, x.Name...)
	}
	for _, id := range m.Previous {
		dst = le.AppendUint64(dst, uint64(id))
	}
	return dst
}

// part decodes the value at the beginning of b.
func part[T any](b []byte, what string, read func(*cursor, *T)) (x *T, rest []byte, err error) {
	c := cursor{b: b}
	x = new(T)
	read(&c, x)
	if err := c.err(what); err != nil {
		return nil, nil, err
	}
	return x, c.b, nil
}

// DecodeMembership decodes the membership at the beginning of b.
func DecodeMembership(b []byte) (m *vsr.Membership, rest []byte, err error) {
	return part(b, "membership", (*cursor).membership)
}

func (c *cursor) membership(m *vsr.Membership) {
	m.Epoch, m.First, m.Op = c.u64(), c.u64(), vsr.Op(c.u64())
	m.Sum, m.Lineage = vsr.Checksum(c.u64()), vsr.Checksum(c.u64())
	members, previous := int(c.u16()), int(c.u16())
	if members = c.count(members, membersMax, memberSize, "members"); members > 0 {
		m.Members = make([]vsr.Member, members)
	}
	for i := range m.Members {
		c.member(&m.Members[i])
	}
	if previous = c.count(previous, membersMax, 8, "previous members"); previous > 0 {
		m.Previous = make([]vsr.ID, previous)
	}
	for i := range m.Previous {
		m.Previous[i] = vsr.ID(c.u64())
	}
}

func (c *cursor) member(x *vsr.Member) {
	x.ID, x.Role = vsr.ID(c.u64()), vsr.Role(c.u8())
	if x.Role != vsr.Voter && x.Role != vsr.Learner {
		c.fail("the role of a member is unknown")
	}
	n := int(c.u16())
	if n > nameMax {
		c.fail("the name of a member is too long")
	}
	x.Name = string(c.next(n))
}

// logIntact is the only flag of a log.
const logIntact = 1

// AppendLog appends a log. Claims must have one element for each header.
func AppendLog(dst []byte, l *vsr.Log) []byte {
	dst = le.AppendUint64(dst, uint64(l.LogView))
	for _, op := range [...]vsr.Op{l.Head, l.Begin, l.First, l.Contiguous, l.Applied, l.Commit, l.Snapshot} {
		dst = le.AppendUint64(dst, uint64(op))
	}
	dst = append(dst, bit(l.Intact, logIntact))
	dst = le.AppendUint16(dst, uint16(len(l.Headers)))
	for i := range l.Headers {
		dst = AppendHeader(dst, &l.Headers[i])
	}
	for _, claim := range l.Claims[:len(l.Headers)] {
		dst = append(dst, byte(claim))
	}
	return dst
}

// DecodeLog decodes the log at the beginning of b.
func DecodeLog(b []byte) (l *vsr.Log, rest []byte, err error) {
	return part(b, "log", (*cursor).log)
}

func (c *cursor) log(l *vsr.Log) {
	l.LogView = vsr.View(c.u64())
	for _, op := range [...]*vsr.Op{&l.Head, &l.Begin, &l.First, &l.Contiguous, &l.Applied, &l.Commit, &l.Snapshot} {
		*op = vsr.Op(c.u64())
	}
	l.Intact = c.flags(logIntact) != 0
	n := c.count(int(c.u16()), headersMax, HeaderSize+1, "headers")
	if n == 0 {
		return
	}
	l.Headers, l.Claims = make([]vsr.Header, n), make([]vsr.Claim, n)
	for i := range l.Headers {
		c.header(&l.Headers[i])
	}
	for i := range l.Claims {
		l.Claims[i] = vsr.Claim(c.flags(uint8(vsr.Linked | vsr.Present)))
	}
}

// AppendSnapshot appends the metadata of a snapshot.
func AppendSnapshot(dst []byte, s *vsr.Snapshot) []byte {
	dst = AppendHeader(dst, &s.Header)
	dst = le.AppendUint64(dst, uint64(s.Next))
	dst = le.AppendUint64(dst, s.Size)
	dst = le.AppendUint64(dst, uint64(s.Sum))
	return AppendMembership(dst, &s.Members)
}

// DecodeSnapshot decodes the snapshot metadata at the beginning of b.
func DecodeSnapshot(b []byte) (s *vsr.Snapshot, rest []byte, err error) {
	return part(b, "snapshot", (*cursor).snapshot)
}

func (c *cursor) snapshot(s *vsr.Snapshot) {
	c.header(&s.Header)
	s.Next, s.Size, s.Sum = vsr.Position(c.u64()), c.u64(), vsr.Checksum(c.u64())
	c.membership(&s.Members)
}

// Flags of a record.
const (
	recordLog    = 1
	recordVirgin = 2
)

// AppendRecord appends a view record.
func AppendRecord(dst []byte, r *vsr.Record) []byte {
	dst = le.AppendUint64(dst, uint64(r.View))
	dst = append(dst, bit(r.Log != nil, recordLog)|bit(r.Virgin, recordVirgin))
	dst = AppendMembership(dst, &r.Members)
	if r.Log != nil {
		dst = AppendLog(dst, r.Log)
	}
	return dst
}

// DecodeRecord decodes the view record at the beginning of b.
func DecodeRecord(b []byte) (r *vsr.Record, rest []byte, err error) {
	return part(b, "record", (*cursor).record)
}

func (c *cursor) record(r *vsr.Record) {
	r.View = vsr.View(c.u64())
	flags := c.flags(recordLog | recordVirgin)
	r.Virgin = flags&recordVirgin != 0
	c.membership(&r.Members)
	if flags&recordLog != 0 {
		r.Log = &vsr.Log{}
		c.log(r.Log)
	}
}

func bit(set bool, flag uint8) uint8 {
	if set {
		return flag
	}
	return 0
}
