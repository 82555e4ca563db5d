package codec

import (
	"encoding/binary"
	"errors"
	"math/bits"

	"github.com/diarchy/diarchy/framework/service"
)

// The framework writes these fields into every entry, before the command itself:
//
//	byte 0      format (low nibble, 1) and flags (bit 4: has a session; bit 5: has a session and its sender; bit 6: has a key)
//	8 bytes     origin: a new random number each time a replica opens
//	8 bytes     ref: the origin's own number for this proposal
//	8 bytes     time: Unix nanoseconds on the proposing leader
//	32 bytes    session id, seq, ackedBelow (only if bit 4 is set)
//	26 or more  session id, 8 bytes owner, uvarint seq, uvarint seq-ackedBelow (only if bit 5 is set)
//	28 bytes    the idempotency Key (only if bit 6 is set, from level.IdempotencyKeys on); it counts as part of the command
//	rest        the command; for KindControl one byte of control kind, then its body
//
// All integers are little-endian. When the replica that proposed an entry applies the
// entry, it finds the waiting caller by (origin, ref).
//
// Bit 5 replaces bit 4 from level.SessionOwners on. Its numbers are uvarints so that the header does
// not grow, because the options of existing groups may have just enough room for their longest entry.
// It can be longer only if a session's numbers are above 2^28; the engine then refuses a command
// within a few bytes of the limit.
const (
	entryFormat  = 1
	flagSession  = 0x10
	flagOwner    = 0x20
	flagKey      = 0x40
	headerBytes  = 1 + 3*8
	sessionBytes = 16 + 2*8
)

// Package service has its own constant for this size. The declaration does not compile if they differ.
var _ [service.EntryOverhead]byte = [headerBytes + sessionBytes]byte{}

// Header precedes the command in every entry.
type Header struct {
	Origin, Ref uint64
	Time        int64
	Session     service.Session
	Key         Key
}

// HasKey reports whether the command has an idempotency key.
func (h *Header) HasKey() bool { return h.Key.ID != KeyID{} }

var errBadEntry = errors.New("entry of an unknown format")

// AppendEntry appends a command with its header. withOwner selects the form of the session.
func AppendEntry(dst []byte, origin, ref uint64, time int64, c *service.Command, withOwner bool) []byte {
	s, first := &c.Session, len(dst)
	dst = append(dst, entryFormat)
	dst = binary.LittleEndian.AppendUint64(dst, origin)
	dst = binary.LittleEndian.AppendUint64(dst, ref)
	dst = binary.LittleEndian.AppendUint64(dst, uint64(time))
	switch {
	case s.ID == service.SessionID{}:
	case withOwner:
		dst[first] |= flagOwner
		dst = append(dst, s.ID[:]...)
		dst = binary.LittleEndian.AppendUint64(dst, uint64(s.Owner))
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, s.Seq), unacked(s))
	default:
		dst[first] |= flagSession
		dst = append(dst, s.ID[:]...)
		dst = binary.LittleEndian.AppendUint64(dst, s.Seq)
		dst = binary.LittleEndian.AppendUint64(dst, s.AckedBelow)
	}
	if c.Key.Name != "" {
		dst[first] |= flagKey
		key := KeyOf(c)
		dst = key.Append(dst)
	}
	return append(dst, c.Data...)
}

func unacked(s *service.Session) uint64 { return s.Seq - min(s.AckedBelow, s.Seq) }

func uvarintBytes(n uint64) int { return (bits.Len64(n|1) + 6) / 7 }

// EncodedBytes is the length of the entry that AppendEntry writes.
func EncodedBytes(c *service.Command, withOwner bool) int {
	switch n, s := headerBytes+CommandBytes(c), &c.Session; {
	case s.ID == service.SessionID{}:
		return n
	case withOwner:
		return n + len(s.ID) + 8 + uvarintBytes(s.Seq) + uvarintBytes(unacked(s))
	default:
		return n + sessionBytes
	}
}

// DecodeEntry fills h and returns the command, which shares b's memory.
func DecodeEntry(b []byte, h *Header) ([]byte, error) {
	if len(b) < headerBytes {
		return nil, errBadEntry
	}
	h.Origin = binary.LittleEndian.Uint64(b[1:])
	h.Ref = binary.LittleEndian.Uint64(b[9:])
	h.Time = int64(binary.LittleEndian.Uint64(b[17:]))
	h.Session, h.Key = service.Session{}, Key{}
	s, d := &h.Session, Decoder{Rest: b[headerBytes:]}
	switch b[0] &^ flagKey {
	case entryFormat:
	case entryFormat | flagOwner:
		copy(s.ID[:], d.Take(len(s.ID)))
		s.Owner, s.Seq = service.Owner(d.Uint64()), d.Uvarint()
		s.AckedBelow = s.Seq - min(d.Uvarint(), s.Seq)
	case entryFormat | flagSession:
		copy(s.ID[:], d.Take(len(s.ID)))
		s.Owner, s.Seq, s.AckedBelow = OwnerUnknown, d.Uint64(), d.Uint64()
	default:
		d.Fail()
	}
	if b[0]&flagKey != 0 {
		h.Key = d.Key()
	}
	if d.Bad {
		return nil, errBadEntry
	}
	return d.Rest, nil
}

// OwnerUnknown is the sender of a command whose entry names none, because the leader knew of no feature
// level with owners. service.OwnerOf never returns it.
const OwnerUnknown service.Owner = 1
