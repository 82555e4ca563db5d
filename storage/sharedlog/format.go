package sharedlog

import (
	"encoding/binary"
	"path/filepath"

	"github.com/cespare/xxhash/v2"

	"github.com/diarchy/diarchy/storage/internal/optional"
	"github.com/diarchy/diarchy/storage/internal/twin"
)

var le = binary.LittleEndian

const (
	block          = optional.Block
	frameMagic     = 0x314c5344 // "DSL1"
	frameHeadSize  = 40
	recordHeadSize = 20
	headSize       = 32
)

var headLayout = twin.Layout{Slot: block, Kind: twin.SharedLogHead}

func headPath(dir string) string    { return filepath.Join(dir, "shared-log.head") }
func newHeadPath(dir string) string { return headPath(dir) + ".tmp" }
func logDir(dir string) string      { return filepath.Join(dir, "shared-log") }
func logPath(dir string) string     { return filepath.Join(logDir(dir), "frames") }

func roundUp(n uint64) uint64 { return (n + block - 1) / block * block }

// head is the value of the head file. Positions only grow: a frame's offset in the file is its position modulo the size.
type head struct {
	session uint64 // random, never 0
	size    uint64 // of the log's file
	start   uint64 // no write before this position is needed any more
	durable uint64 // the log was durable up to here
	// dropped are abandoned writers whose writes the log no longer keeps. If one of their journals was not found, or
	// could not be completed, it is still attached, and must not be told that the log has nothing for it.
	dropped []uint64
}

// droppedMax is how many writers fit into head.dropped.
const droppedMax = (block - twin.HeadSize - headSize) / 8

func (h head) encode() []byte {
	b := make([]byte, 0, headSize)
	for _, n := range append([]uint64{h.session, h.size, h.start, h.durable}, h.dropped...) {
		b = le.AppendUint64(b, n)
	}
	return b
}

func decodeHead(b []byte) (h head, ok bool) {
	if len(b) < headSize || len(b)%8 != 0 {
		return h, false
	}
	h = head{session: le.Uint64(b), size: le.Uint64(b[8:]), start: le.Uint64(b[16:]), durable: le.Uint64(b[24:])}
	for b = b[headSize:]; len(b) > 0; b = b[8:] {
		h.dropped = append(h.dropped, le.Uint64(b))
	}
	return h, h.session != 0 && h.size >= block && h.size <= fileBytesMax && h.size%block == 0
}

// frameSpace is the room in the file for both copies of a frame of n bytes.
func frameSpace(n int) uint64 { return 2 * roundUp(uint64(n)) }

// placeFrame returns the position of a frame that follows the given end. A frame never wraps around the end of the file.
func placeFrame(end, space, size uint64) uint64 {
	if end%size+space > size {
		return end + size - end%size
	}
	return end
}

// appendRecord adds one write to a frame. The caller has left frameHeadSize bytes at the frame's beginning.
func appendRecord(frame []byte, writer, pos uint64, bufs [][]byte, n int) []byte {
	frame = le.AppendUint64(frame, writer)
	frame = le.AppendUint64(frame, pos)
	frame = le.AppendUint32(frame, uint32(n))
	for _, b := range bufs {
		frame = append(frame, b...)
	}
	return frame
}

// sealFrame fills in the frame's head, and pads it to whole blocks. The session is in each frame, so that neither a
// frame of an earlier session nor a user's data can pass for one.
func sealFrame(frame []byte, session, pos, previousEnd uint64) []byte {
	le.PutUint32(frame[8:], frameMagic)
	le.PutUint32(frame[12:], uint32(len(frame)))
	le.PutUint64(frame[16:], session)
	le.PutUint64(frame[24:], pos)
	le.PutUint64(frame[32:], previousEnd)
	le.PutUint64(frame, xxhash.Sum64(frame[8:]))
	return append(frame, make([]byte, roundUp(uint64(len(frame)))-uint64(len(frame)))...)
}

// storedFrame is an intact copy of a frame.
type storedFrame struct {
	pos, end    uint64 // of both copies together
	previousEnd uint64
	records     []byte
}

// decodeFrame decodes the copy at the beginning of b.
func decodeFrame(b []byte, session uint64) (f storedFrame, ok bool) {
	if len(b) < frameHeadSize || le.Uint32(b[8:]) != frameMagic || le.Uint64(b[16:]) != session {
		return f, false
	}
	n := uint64(le.Uint32(b[12:]))
	if n < frameHeadSize || n > uint64(len(b)) || le.Uint64(b) != xxhash.Sum64(b[8:n]) {
		return f, false
	}
	pos := le.Uint64(b[24:])
	return storedFrame{pos: pos, end: pos + frameSpace(int(n)), previousEnd: le.Uint64(b[32:]), records: b[frameHeadSize:n]}, true
}

// cutRecord returns the first record of a frame, and the rest.
func cutRecord(b []byte) (writer uint64, w Write, rest []byte, ok bool) {
	if len(b) < recordHeadSize || uint64(le.Uint32(b[16:])) > uint64(len(b)-recordHeadSize) {
		return 0, w, nil, false
	}
	end := recordHeadSize + int(le.Uint32(b[16:]))
	return le.Uint64(b), Write{Pos: le.Uint64(b[8:]), Data: b[recordHeadSize:end]}, b[end:], true
}
