package journal

import (
	"encoding/binary"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/storage/internal/optional"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The encoding of the log. docs/internals/vsr-formats.md describes the format of the log and of
// all other files.

var le = binary.LittleEndian

// Version is the version of the disk format.
const Version = 1

// Sizes that are part of the format.
const (
	block      = optional.Block // each write begins a new block, because durable blocks are never written again
	align      = 64             // each record begins at a multiple of align, so that a scan finds the next record after damage
	markSize   = 64
	prefixSize = 56
	frameHead  = prefixSize + vsrwire.HeaderSize // header of a record, before the body: two alignment units
	headerCopy = block / 2                       // offset of the second copy of a segment's header
)

const (
	markMagic    = 0x314d4a44 // "DJM1"
	recordMagic  = 0x31524a44 // "DJR1"
	segmentMagic = 0x31534a44 // "DJS1"
)

func roundUp(n, to uint64) uint64 { return (n + to - 1) / to * to }

// tail describes the log before a mark or record. Every mark and record contains the
// tail before it. If earlier records are lost, the tail still shows their numbers, and
// usually their ops.
type tail struct {
	seq uint64 // number of the next record
	op  vsr.Op // op of the last record
	run uint32 // how many of the last records have consecutive ops
}

// add updates the tail for one more record.
func (t *tail) add(op vsr.Op) {
	if op == t.op+1 && t.run < 1<<31 {
		t.run++
	} else {
		t.run = 1
	}
	t.seq++
	t.op = op
}

// opOf returns the op of an earlier record; 0 if it is unknown.
func (t *tail) opOf(seq uint64) vsr.Op {
	back := t.seq - 1 - seq
	if back >= uint64(t.run) || vsr.Op(back) >= t.op {
		return 0
	}
	return t.op - vsr.Op(back)
}

// mark begins every write. It proves that the log was durable up to the position in its
// field "synced" when the mark was written. The field "boot" is the boot count: how often the
// journal had been opened.
type mark struct {
	pos    uint64
	synced uint64
	before tail
	boot   uint64
	record uint64 // number of the newest view record
}

// appendMark appends markSize bytes.
func appendMark(b []byte, m *mark, seed uint64) []byte {
	n := len(b)
	b = le.AppendUint32(b, markMagic)
	b = le.AppendUint32(b, m.before.run)
	b = le.AppendUint64(b, m.pos)
	b = le.AppendUint64(b, m.synced)
	b = le.AppendUint64(b, m.before.seq)
	b = le.AppendUint64(b, uint64(m.before.op))
	b = le.AppendUint64(b, m.boot)
	b = le.AppendUint64(b, m.record)
	return le.AppendUint64(b, seededSum(seed, b[n:]))
}

// decodeMark decodes a mark. It returns false if the bytes are not a mark for position
// pos.
func decodeMark(b []byte, pos, seed uint64) (m mark, ok bool) {
	if len(b) < markSize || le.Uint32(b) != markMagic || le.Uint64(b[8:]) != pos || le.Uint64(b[56:]) != seededSum(seed, b[:56]) {
		return m, false
	}
	return mark{
		pos: pos, synced: le.Uint64(b[16:]), boot: le.Uint64(b[40:]), record: le.Uint64(b[48:]),
		before: tail{seq: le.Uint64(b[24:]), op: vsr.Op(le.Uint64(b[32:])), run: le.Uint32(b[4:])},
	}, true
}

// prefix is the first part of a record. The entry's header and body follow.
type prefix struct {
	pos    uint64
	length uint32 // of the entry's header and body
	op     vsr.Op
	boot   uint32 // lower half of the boot count
	before tail
}

// appendPrefix appends prefixSize bytes.
func appendPrefix(b []byte, p *prefix, seed uint64) []byte {
	n := len(b)
	b = le.AppendUint32(b, recordMagic)
	b = le.AppendUint32(b, p.length)
	b = le.AppendUint64(b, p.pos)
	b = le.AppendUint64(b, p.before.seq)
	b = le.AppendUint64(b, uint64(p.op))
	b = le.AppendUint32(b, p.boot)
	b = le.AppendUint32(b, p.before.run)
	b = le.AppendUint64(b, uint64(p.before.op))
	return le.AppendUint64(b, seededSum(seed, b[n:]))
}

// decodePrefix decodes a prefix. It returns false if the bytes are not a prefix for
// position pos.
func decodePrefix(b []byte, pos, seed uint64) (p prefix, ok bool) {
	if len(b) < prefixSize || le.Uint32(b) != recordMagic || le.Uint64(b[8:]) != pos || le.Uint64(b[48:]) != seededSum(seed, b[:48]) {
		return p, false
	}
	p = prefix{
		pos: pos, length: le.Uint32(b[4:]), op: vsr.Op(le.Uint64(b[24:])), boot: le.Uint32(b[32:]),
		before: tail{seq: le.Uint64(b[16:]), run: le.Uint32(b[36:]), op: vsr.Op(le.Uint64(b[40:]))},
	}
	return p, p.length >= vsrwire.HeaderSize
}

// size is the size of the whole record, with its padding.
func (p *prefix) size() uint64 { return roundUp(prefixSize+uint64(p.length), align) }

// recordSize is the size of a record whose body has n bytes.
func recordSize(n int) uint64 { return roundUp(frameHead+uint64(n), align) }

// seededSum combines a checksum with the seed. Hashing the seed too would cost a second
// pass.
func seededSum(seed uint64, b []byte) uint64 { return xxhash.Sum64(b) ^ seed }

// seedOf returns a seed for one replica, so that another replica's files never verify.
func seedOf(cluster, group [16]byte, id vsr.ID) uint64 {
	return xxhash.Sum64(le.AppendUint64(slices.Concat(cluster[:], group[:]), uint64(id)))
}

// segmentHeader is stored twice in the first block of a segment.
type segmentHeader struct {
	base uint64 // position of the segment's first byte
	size uint64
}

const segmentHeaderSize = 72

func appendSegmentHeader(b []byte, h *segmentHeader, c *Config) []byte {
	n := len(b)
	b = le.AppendUint32(b, segmentMagic)
	b = le.AppendUint32(b, Version)
	b = append(append(b, c.Cluster[:]...), c.Group[:]...)
	b = le.AppendUint64(b, uint64(c.Replica))
	b = le.AppendUint64(b, h.base)
	b = le.AppendUint64(b, h.size)
	return le.AppendUint64(b, xxhash.Sum64(b[n:]))
}

// decodeSegmentHeader decodes one copy of the header. The result "whose" has the cluster,
// the group and the replica that the segment belongs to. ok is false if the copy is
// damaged.
func decodeSegmentHeader(b []byte) (h segmentHeader, whose Config, ok bool) {
	if len(b) < segmentHeaderSize || le.Uint32(b) != segmentMagic || le.Uint32(b[4:]) != Version || le.Uint64(b[64:]) != xxhash.Sum64(b[:64]) {
		return h, whose, false
	}
	whose = Config{Cluster: [16]byte(b[8:24]), Group: [16]byte(b[24:40]), Replica: vsr.ID(le.Uint64(b[40:]))}
	return segmentHeader{base: le.Uint64(b[48:]), size: le.Uint64(b[56:])}, whose, true
}

// owns reports whether a segment belongs to this replica. whose is the result of
// decodeSegmentHeader for the segment.
func (c *Config) owns(whose *Config) bool {
	return whose.Cluster == c.Cluster && whose.Group == c.Group && whose.Replica == c.Replica
}

// segmentBlock encodes the first block of a segment.
func segmentBlock(h *segmentHeader, c *Config) []byte {
	b := make([]byte, block)
	appendSegmentHeader(b[:0], h, c)
	appendSegmentHeader(b[headerCopy:headerCopy], h, c)
	return b
}

// File names in a replica's directory.
const (
	lockName   = "lock"
	formatName = "format"
	bootName   = "boot"
	recordName = "record"
	logDir     = "log"
	snapDir    = "snap"
	tmpSuffix  = ".tmp"
	segSuffix  = ".seg"
	snapSuffix = ".snap"
)

func segmentName(dir string, base uint64) string {
	return filepath.Join(dir, logDir, fmt.Sprintf("%016x%s", base, segSuffix))
}

func snapshotName(dir string, op vsr.Op) string {
	return filepath.Join(dir, snapDir, fmt.Sprintf("%016x%s", uint64(op), snapSuffix))
}

// numberOf parses the number in a file's name.
func numberOf(name, suffix string) (uint64, bool) {
	digits, ok := strings.CutSuffix(name, suffix)
	if !ok || len(digits) != 16 || strings.ToLower(digits) != digits {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 16, 64)
	return n, err == nil
}
