package replica

import (
	"encoding/binary"
	"errors"

	"github.com/diarchy/diarchy/framework/service"
)

// The framework writes these fields into every entry, before the command itself:
//
//	byte 0      format (low nibble, 1) and flags (bit 4: has a session)
//	8 bytes     origin: a new random number each time a replica opens
//	8 bytes     ref: the origin's own number for this proposal
//	8 bytes     time: Unix nanoseconds on the proposing leader
//	32 bytes    session id, seq, ackedBelow (only if bit 4 is set)
//	rest        the command; for KindControl one byte of control kind, then its body
//
// All integers are little-endian. When the replica that proposed an entry applies the
// entry, it finds the waiting caller by (origin, ref).
const (
	entryFormat    = 1
	flagSession    = 0x10
	headerBytes    = 1 + 3*8
	sessionBytes   = 16 + 2*8
	entryFlagsMask = 0xf0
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
	controlOpenSession    control = 1  // body: 16 bytes id, 1 byte flags (bit 0 ordered)
	controlCloseSession   control = 2  // body: 16 bytes id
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
)

// header precedes the command in every entry.
type header struct {
	origin, ref uint64
	time        int64
	session     service.Session
}

var errBadEntry = errors.New("entry of an unknown format")

// appendEntry appends a command with its header.
func appendEntry(dst []byte, origin, ref uint64, time int64, c *service.Command) []byte {
	first := byte(entryFormat)
	if c.Session.ID != (service.SessionID{}) {
		first |= flagSession
	}
	dst = append(dst, first)
	dst = binary.LittleEndian.AppendUint64(dst, origin)
	dst = binary.LittleEndian.AppendUint64(dst, ref)
	dst = binary.LittleEndian.AppendUint64(dst, uint64(time))
	if first&flagSession != 0 {
		dst = append(dst, c.Session.ID[:]...)
		dst = binary.LittleEndian.AppendUint64(dst, c.Session.Seq)
		dst = binary.LittleEndian.AppendUint64(dst, c.Session.AckedBelow)
	}
	return append(dst, c.Data...)
}

// encodedBytes is the length of the entry that appendEntry writes.
func encodedBytes(c *service.Command) int {
	n := headerBytes + len(c.Data)
	if c.Session.ID != (service.SessionID{}) {
		n += sessionBytes
	}
	return n
}

// decodeEntry fills h and returns the command, which shares b's memory.
func decodeEntry(b []byte, h *header) ([]byte, error) {
	if len(b) < headerBytes || b[0]&^entryFlagsMask != entryFormat || b[0]&entryFlagsMask&^flagSession != 0 {
		return nil, errBadEntry
	}
	h.origin = binary.LittleEndian.Uint64(b[1:])
	h.ref = binary.LittleEndian.Uint64(b[9:])
	h.time = int64(binary.LittleEndian.Uint64(b[17:]))
	h.session = service.Session{}
	flagged := b[0]&flagSession != 0
	b = b[headerBytes:]
	if flagged {
		if len(b) < sessionBytes {
			return nil, errBadEntry
		}
		copy(h.session.ID[:], b)
		h.session.Seq = binary.LittleEndian.Uint64(b[16:])
		h.session.AckedBelow = binary.LittleEndian.Uint64(b[24:])
		b = b[sessionBytes:]
	}
	return b, nil
}
