package replica

import (
	"encoding/binary"
	"errors"
	"math/bits"

	"github.com/diarchy/diarchy/framework/service"
)

// The framework writes these fields into every entry, before the command itself:
//
//	byte 0      format (low nibble, 1) and flags (bit 4: has a session; bit 5: has a session and its sender)
//	8 bytes     origin: a new random number each time a replica opens
//	8 bytes     ref: the origin's own number for this proposal
//	8 bytes     time: Unix nanoseconds on the proposing leader
//	32 bytes    session id, seq, ackedBelow (only if bit 4 is set)
//	26 or more  session id, 8 bytes owner, uvarint seq, uvarint seq-ackedBelow (only if bit 5 is set)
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
	headerBytes  = 1 + 3*8
	sessionBytes = 16 + 2*8
)

// Package service has its own constants for these sizes. These declarations do not compile
// if the sizes differ.
var (
	_ [service.EntryOverhead]byte   = [headerBytes + sessionBytes]byte{}
	_ [service.ControlBytesMax]byte = [max(1024, comparisonBytesMax)]byte{}
)

// control is the kind of a control entry.
type control uint8

const (
	controlOpenSession    control = 1  // body: 16 bytes id, 1 byte flags (bit 0 ordered), 8 bytes owner unless it is zero; with bit 1 always the owner, uvarint timeout in ns, and the name
	controlCloseSession   control = 2  // body: 16 bytes id, 8 bytes owner unless it is zero
	controlTick           control = 3  // no body
	controlRestore        control = 4  // body: 32 bytes payload hash, 16 bytes new history
	controlUpgrade        control = 5  // body: uvarint timeout in ms, the machine's name to the end
	controlUpgradeOutcome control = 6  // body: 8 bytes position of the upgrade, 1 byte: 1 commit, 0 abort
	controlDecision       control = 7  // body: see decision
	controlCompare        control = 10 // body: see comparison
	controlQuarantine     control = 11 // body: a node's id: its replica is quarantined, by an operator's request
	controlReadmit        control = 12 // body: a node's id: its replica was rebuilt
	controlRaiseLevel     control = 13 // body: uvarint feature level, from level.NumbersJump on also uvarint incarnation; proposed only if the cluster is at level.InSnapshots or higher
	controlRestoreEmpty   control = 14 // like controlRestore, but refused if the group has executed a command; proposed only at level.RestoreEmpty or higher
	controlRecovered      control = 15 // body: uvarint incarnation; see numbers.go; proposed only at level.NumbersJump or higher
	controlQuota          control = 16 // body: see quota.append; proposed only at level.Quotas or higher
	controlGiveUp         control = 17 // body: 16 bytes session id, uvarint number of the call, 8 bytes owner unless it is zero; proposed only at level.Callers or higher
)

// header precedes the command in every entry.
type header struct {
	origin, ref uint64
	time        int64
	session     service.Session
}

var errBadEntry = errors.New("entry of an unknown format")

// appendEntry appends a command with its header. withOwner selects the form of the session.
func appendEntry(dst []byte, origin, ref uint64, time int64, c *service.Command, withOwner bool) []byte {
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
	return append(dst, c.Data...)
}

func unacked(s *service.Session) uint64 { return s.Seq - min(s.AckedBelow, s.Seq) }

func uvarintBytes(n uint64) int { return (bits.Len64(n|1) + 6) / 7 }

// encodedBytes is the length of the entry that appendEntry writes.
func encodedBytes(c *service.Command, withOwner bool) int {
	switch n, s := headerBytes+len(c.Data), &c.Session; {
	case s.ID == service.SessionID{}:
		return n
	case withOwner:
		return n + len(s.ID) + 8 + uvarintBytes(s.Seq) + uvarintBytes(unacked(s))
	default:
		return n + sessionBytes
	}
}

// decodeEntry fills h and returns the command, which shares b's memory.
func decodeEntry(b []byte, h *header) ([]byte, error) {
	if len(b) < headerBytes {
		return nil, errBadEntry
	}
	h.origin = binary.LittleEndian.Uint64(b[1:])
	h.ref = binary.LittleEndian.Uint64(b[9:])
	h.time = int64(binary.LittleEndian.Uint64(b[17:]))
	h.session = service.Session{}
	s, d := &h.session, decoder{b: b[headerBytes:]}
	switch b[0] {
	case entryFormat:
	case entryFormat | flagOwner:
		copy(s.ID[:], d.take(len(s.ID)))
		s.Owner, s.Seq = service.Owner(d.uint64()), d.uvarint()
		s.AckedBelow = s.Seq - min(d.uvarint(), s.Seq)
	case entryFormat | flagSession:
		copy(s.ID[:], d.take(len(s.ID)))
		s.Owner, s.Seq, s.AckedBelow = ownerUnknown, d.uint64(), d.uint64()
	default:
		d.fail()
	}
	if d.bad {
		return nil, errBadEntry
	}
	return d.b, nil
}
