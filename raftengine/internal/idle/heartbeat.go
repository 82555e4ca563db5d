package idle

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// The heartbeats of all groups between two nodes share one connection, which the sending node
// dials (hub.go, link.go). Each side writes frames:
//
//	version u8, 0 u8, number of items u16, items
//
// Integers are big endian. One side sends heartbeats and the other sends answers, in any order.
// An answer has the number of its heartbeat. A frame without items is a keep-alive
// (standing.go), and is answered by another frame without items.
//
//	heartbeat: number u32, kind u8, group 16, incarnation u32, term u64
//	answer:    number u32, kind u8, success u8, term u64, last u64, run u64
const (
	heartbeatVersion    = 1
	heartbeatFrameBytes = 4
	heartbeatBytes      = 4 + 1 + 16 + 4 + 8
	answerBytes         = 4 + 1 + 1 + 8 + 8 + 8
	heartbeatsMax       = 1 << 12 // in one frame
)

// The sizes of a heartbeat and of its answer, each in a frame of its own.
const (
	HeartbeatBytes = heartbeatFrameBytes + heartbeatBytes
	AnswerBytes    = heartbeatFrameBytes + answerBytes
)

// heartbeat is an AppendEntries without content. The connection tells who sent it.
type heartbeat struct {
	number      uint32
	kind        beatKind
	group       engine.UUID
	incarnation uint32
	term        uint64
}

type beatKind uint8

const (
	beatOnce     beatKind = iota
	beatStanding          // if raft's answer is a success, the leader need not repeat this heartbeat (standing.go)
	beatEnds              // ends the group's standing heartbeats up to the one with this item's number; gets no answer
	// From feature level 10: the questions of reads (questions.go).
	beatAsksTerm
	beatAsksIndex
	beatAsksConfirmedIndex
)

// heartbeatAnswer is the answer of raft on the other replica, or the reason why raft did not
// answer.
type heartbeatAnswer struct {
	number  uint32
	kind    answerKind
	success bool
	term    uint64
	last    uint64 // the last index of the answering replica's log
	run     uint64 // identifies the run of raft; a restart changes it
}

// answerKind tells whether raft answered, and if not, why.
type answerKind uint8

const (
	answeredByRaft answerKind = iota
	noReplica                 // the node has no replica of that group and incarnation
	notParticipating
	standingEnded // the standing heartbeat with this number has ended
	replied       // the answer to a question (questions.go)
)

var (
	errNotHere        = errors.New("raftengine: the node runs no replica of this group")
	errRefusedToReply = errors.New("raftengine: the replica takes no part now")
)

func (a *heartbeatAnswer) err() error {
	switch a.kind {
	case answeredByRaft, replied:
		return nil
	case noReplica:
		return errNotHere
	default:
		return errRefusedToReply
	}
}

func appendFrameHeader(b []byte, items int) []byte {
	return binary.BigEndian.AppendUint16(append(b, heartbeatVersion, 0), uint16(items))
}

func (h *heartbeat) append(b []byte) []byte {
	b = append(binary.BigEndian.AppendUint32(b, h.number), byte(h.kind))
	b = append(b, h.group[:]...)
	b = binary.BigEndian.AppendUint32(b, h.incarnation)
	return binary.BigEndian.AppendUint64(b, h.term)
}

func (h *heartbeat) read(b []byte) {
	h.number, h.kind = binary.BigEndian.Uint32(b), beatKind(b[4])
	copy(h.group[:], b[5:])
	h.incarnation = binary.BigEndian.Uint32(b[21:])
	h.term = binary.BigEndian.Uint64(b[25:])
}

func (a *heartbeatAnswer) append(b []byte) []byte {
	success := byte(0)
	if a.success {
		success = 1
	}
	b = append(binary.BigEndian.AppendUint32(b, a.number), byte(a.kind), success)
	b = binary.BigEndian.AppendUint64(b, a.term)
	b = binary.BigEndian.AppendUint64(b, a.last)
	return binary.BigEndian.AppendUint64(b, a.run)
}

func (a *heartbeatAnswer) read(b []byte) {
	a.number, a.kind, a.success = binary.BigEndian.Uint32(b), answerKind(b[4]), b[5] == 1
	a.term, a.last, a.run = binary.BigEndian.Uint64(b[6:]), binary.BigEndian.Uint64(b[14:]), binary.BigEndian.Uint64(b[22:])
}

// readItems reads one frame. It returns the items in buf, or in a new buffer if they do not
// fit.
func readItems(r io.Reader, size int, buf []byte) ([]byte, error) {
	var head [heartbeatFrameBytes]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return buf, err
	}
	n := int(binary.BigEndian.Uint16(head[2:]))
	if head[0] != heartbeatVersion || n > heartbeatsMax {
		return buf, fmt.Errorf("raftengine: unknown heartbeat frame: version %d, %d items", head[0], n)
	}
	if cap(buf) < n*size {
		buf = make([]byte, n*size)
	}
	buf = buf[:n*size]
	_, err := io.ReadFull(r, buf)
	return buf, err
}

// heartbeatHandler lets a running raft answer heartbeats.
type heartbeatHandler struct {
	answer func(raft.RPC)
	run    uint64
}

// answerHeartbeat lets raft answer a heartbeat from a shared connection.
func (g *Group) answerHeartbeat(from engine.NodeID, term uint64) heartbeatAnswer {
	h := g.raftHandler.Load()
	if h == nil {
		return heartbeatAnswer{kind: notParticipating}
	}
	answer := make(chan raft.RPCResponse, 1)
	h.answer(raft.RPC{RespChan: answer, Command: &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(from), Addr: []byte(from)},
		Term:      term,
	}})
	r := <-answer
	resp, ok := r.Response.(*raft.AppendEntriesResponse)
	if r.Error != nil || !ok {
		return heartbeatAnswer{kind: notParticipating}
	}
	if resp.Success {
		g.noteLeader(leadership{from, term})
	}
	return heartbeatAnswer{success: resp.Success, term: resp.Term, last: resp.LastLog, run: h.run}
}
