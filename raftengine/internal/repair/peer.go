package repair

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/raftengine/internal/journallog"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/vsrengine/vsr"
	"github.com/hashicorp/raft"
)

// How replicas send each other entries that one of them has lost. The replica with the damaged
// log dials the other replicas on engine.PlaneBulk, with one connection for each question. Every
// replica answers as soon as its log is open, even while it repairs its own log.
//
// A question is five numbers of 8 bytes: healMagic; the first and the last entry wanted (0 for
// none); and the index and term of an anchor. The anchor is an entry that the asking log holds
// at or after the last entry wanted. Two logs that both hold the anchor are equal up to it, so
// the other log has the right entries.
//
// An answer begins with five numbers of 8 bytes: healMagic; a verdict, plus answerRunning if raft
// runs on the answering replica; the term and index of that replica's last entry; and how many
// entries follow. Each entry has the journal's format: header and body.

const (
	healMagic     = 0x3131484c41454844 // "DHEALH11"
	askSize       = 5 * 8
	answerSize    = 5 * 8
	healBytesMax  = 8 << 20 // an answer that has reached this size gets no further entries
	healTimeout   = 5 * time.Second
	answerRunning = 1 << 8
)

// question asks for the entries first to last.
type question struct {
	first, last uint64
	anchor      entryID
}

// verdict is the kind of an answer.
type verdict uint64

const (
	// verdictLacks: the answering log lacks the anchor or the entries.
	verdictLacks verdict = iota
	// verdictGiven: the requested entries follow, or the first of them.
	verdictGiven
	// verdictLeads: as verdictLacks, but the answering replica leads the group. A majority has
	// just confirmed that. So the answering replica can send all committed entries, or a
	// snapshot, after the asking replica has truncated its log.
	verdictLeads
)

type answer struct {
	verdict verdict
	running bool // false while the answering replica repairs its own log
	end     entryID
	entries []*raft.Log
}

// Serve answers other replicas until the listener is closed.
func (h *Healer) Serve(l engine.PeerListener) {
	enginekit.Serve(h.Replica.Context(), l, func(c engine.PeerConn) {
		if err := h.serveRepair(c); err != nil {
			h.Logger.Debug("could not answer another replica's question about damaged entries", "peer", c.From(), "err", err)
		}
	})
}

func (h *Healer) serveRepair(c net.Conn) error {
	if err := c.SetDeadline(time.Now().Add(healTimeout)); err != nil {
		return err
	}
	b := make([]byte, askSize)
	if _, err := io.ReadFull(c, b); err != nil {
		return err
	}
	n := func(i int) uint64 { return binary.LittleEndian.Uint64(b[8*i:]) }
	if n(0) != healMagic {
		return errors.New("unknown question format: another release may have sent it")
	}
	a := h.answerTo(question{n(1), n(2), entryID{Index: n(3), Term: n(4)}})
	out, err := a.encode(h.Seed)
	if err != nil {
		return err
	}
	_, err = c.Write(out)
	return err
}

func (h *Healer) answerTo(q question) answer {
	a := answer{verdict: verdictLacks, end: h.LastEntry(), running: h.Replica.RunsRaft()}
	var l raft.Log
	if q.first == 0 || q.first > q.last || q.last > q.anchor.Index {
		return a
	}
	if h.Log.Read(q.anchor.Index, &l) == nil && l.Term == q.anchor.Term {
		bytes := 0
		for i := q.first; i <= q.last && bytes < healBytesMax; i++ {
			entry := new(raft.Log)
			if h.Log.Read(i, entry) != nil {
				break
			}
			a.entries, bytes = append(a.entries, entry), bytes+len(entry.Data)+vsrwire.HeaderSize
		}
	}
	if len(a.entries) > 0 {
		a.verdict = verdictGiven
	} else if h.confirmsLeadership() {
		a.verdict, a.end = verdictLeads, h.LastEntry() // the log now ends in the confirmed term, or a later one
	}
	return a
}

// confirmsLeadership asks a majority whether this replica leads.
func (h *Healer) confirmsLeadership() bool {
	if !h.Replica.RunsRaft() {
		return false
	}
	ctx, cancel := context.WithTimeout(h.Replica.Context(), healTimeout/2)
	defer cancel()
	_, err := h.Replica.ReadIndex(ctx)
	return err == nil
}

func (a *answer) encode(seed uint64) ([]byte, error) {
	var b []byte
	kind := uint64(a.verdict)
	if a.running {
		kind |= answerRunning
	}
	for _, n := range []uint64{healMagic, kind, a.end.Term, a.end.Index, uint64(len(a.entries))} {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	for _, l := range a.entries {
		e, err := journallog.EntryOf(l, 0, seed)
		if err != nil {
			return nil, err
		}
		b = append(vsrwire.AppendHeader(b, &e.Header), e.Body...)
	}
	return b, nil
}

// decodeAnswer reads an answer. The parameter "most" is the largest permitted number of entries:
// if the answer has more, decodeAnswer returns an error.
func decodeAnswer(r io.Reader, seed, most uint64) (a answer, err error) {
	b := make([]byte, answerSize)
	if _, err := io.ReadFull(r, b); err != nil {
		return a, err
	}
	n := func(i int) uint64 { return binary.LittleEndian.Uint64(b[8*i:]) }
	if n(0) != healMagic || n(1)&^answerRunning > uint64(verdictLeads) || n(4) > most {
		return a, errors.New("unknown answer format: another release may have sent it")
	}
	a = answer{verdict: verdict(n(1) &^ answerRunning), running: n(1)&answerRunning != 0, end: entryID{Term: n(2), Index: n(3)}}
	bytes := 0
	for range n(4) {
		if bytes >= healBytesMax {
			return a, errors.New("the answer is too long")
		}
		e, err := readEntry(r, seed)
		if err != nil {
			return a, err
		}
		bytes += len(e.Body) + vsrwire.HeaderSize
		l := new(raft.Log)
		journallog.LogOf(&e, l)
		a.entries = append(a.entries, l)
	}
	return a, nil
}

func readEntry(r io.Reader, seed uint64) (e vsr.Entry, err error) {
	b := make([]byte, vsrwire.HeaderSize)
	if _, err := io.ReadFull(r, b); err != nil {
		return e, err
	}
	if e.Header, err = vsrwire.DecodeHeader(b); err != nil {
		return e, err
	}
	if e.Sum(seed) != e.Checksum || e.Size > logstore.EntryBytesMax {
		return e, errors.New("an entry's header is damaged, or of another group")
	}
	e.Body = make([]byte, e.Size)
	if _, err := io.ReadFull(r, e.Body); err != nil {
		return e, err
	}
	if vsr.BodySum(e.Body) != e.BodyChecksum {
		return e, fmt.Errorf("entry %d is damaged", e.Op)
	}
	return e, nil
}

// ask sends a question to one replica.
func (h *Healer) ask(ctx context.Context, to engine.NodeID, q question) (a answer, err error) {
	ctx, cancel := context.WithTimeout(ctx, healTimeout)
	defer cancel()
	c, err := h.Streams.Dial(ctx, to, engine.PlaneBulk, h.Group)
	if err != nil {
		return a, err
	}
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	defer func() { stop(); _ = c.Close() }()
	var b []byte
	for _, n := range []uint64{healMagic, q.first, q.last, q.anchor.Index, q.anchor.Term} {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	if _, err := c.Write(b); err != nil {
		return a, err
	}
	return decodeAnswer(c, h.Seed, q.last-q.first+1)
}
