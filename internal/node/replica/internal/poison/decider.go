package poison

import (
	"encoding/binary"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// A Writer is a replica while it leads one term, and until it is closed.
type Writer struct {
	Term   engine.Term
	Origin uint64 // see codec.Header
}

// A Decider finds out from the log which leader may skip a command that has thrown. That leader must know that no
// other has answered the command, or a later one. Whether it has done so itself is for its applier to check.
//
// A leader answers only callers whose entries it has written, also if they retry. So it may skip what it has written
// since the last entry of another writer. A handover note passes that right on, for the commands after a position:
// the note's writer has answered none of them, and has no callers left. The right goes to the writer of the next entry,
// because nobody can have got an answer in between. That may be the same writer again, if its handover has failed.
//
// The zero value has seen no entry.
type Decider struct {
	writer      Writer          // of the newest entry
	after, upTo engine.Position // no other writer has answered a command in (after, upTo]
	offered     bool            // the writer has left a note, and has written only decisions since
}

// HandoverNote returns the control entry of a leader that has answered no command after a position, and never will.
func HandoverNote(answeredTo engine.Position) []byte {
	return binary.AppendUvarint([]byte{byte(codec.ControlHandoverNote)}, uint64(answeredTo))
}

// Observe takes the committed entries in their order. Those that the replica has executed may be left out.
func (d *Decider) Observe(e *engine.Entry) {
	var h codec.Header
	_, _ = codec.DecodeEntry(e.Data, &h) // the applier reports it
	kind, body := codec.ControlOf(e)
	writer := Writer{e.Term, h.Origin}
	if writer != d.writer && !d.offered {
		d.after = e.Position - 1
	}
	d.offered = d.offered && writer == d.writer && kind == codec.ControlDecision
	d.writer, d.upTo = writer, e.Position
	if kind != codec.ControlHandoverNote {
		return
	}
	if answeredTo := engine.Position(body.Uvarint()); !body.Bad {
		d.after, d.offered = max(d.after, answeredTo), true
	}
}

// MaySkip reports whether a leader may skip the command at a position. The last argument says whether Observe has
// got the leader's whole log: if not, another writer may have taken what a note offers.
func (d *Decider) MaySkip(leader Writer, at engine.Position, wholeLog bool) bool {
	return d.after < at && at <= d.upTo && (d.writer == leader || d.offered && wholeLog)
}

// Lapsed reports whether the leader of a term cannot have the right to skip the command at a position.
func (d *Decider) Lapsed(term engine.Term, at engine.Position) bool {
	return at <= d.after || !d.offered && d.writer.Term < term
}
