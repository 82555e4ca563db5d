package vsrengine

import (
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// tracer reports a replica's steps to engine.Config.Trace. A replica without a trace has no tracer.
// Beats and hellos are between nodes, and are not reported.
type tracer struct {
	report func(engine.TraceEvent)
	memory bool // entries are not written to disk

	// Owned by the loop.
	role      engine.TraceEvent // the last one reported
	suspected vsr.View          // the view that this replica has asked for since it last heard its primary
	doubted   time.Time         // replica.primaryContact at the last doubt
}

func newTracer(c *engine.Config, set *settings) *tracer {
	if c.Trace == nil {
		return nil
	}
	return &tracer{report: c.Trace, memory: set.memory}
}

func (t *tracer) onSent(to engine.NodeID, m *vsr.Message, bytes int) {
	e := describeMessage(engine.TraceSent, to, m)
	e.Bytes = bytes
	t.report(e)
}

func (t *tracer) onReceived(from engine.NodeID, items []vsrwire.Item) {
	for i := range items {
		if m := items[i].Message; m != nil {
			t.report(describeMessage(engine.TraceReceived, from, m))
		}
	}
}

func describeMessage(kind engine.TraceKind, peer engine.NodeID, m *vsr.Message) engine.TraceEvent {
	e := engine.TraceEvent{Kind: kind, Name: m.Kind.String(), Peer: peer, Term: termOf(m.View), Index: uint64(m.Op), Seq: m.Seq}
	for i := range m.Entries {
		addEntry(&e, &m.Entries[i])
	}
	switch m.Kind {
	case vsr.Prepare, vsr.PrepareOK:
		e.Purpose = engine.PurposeReplication
	case vsr.Commit, vsr.CommitOK, vsr.GetReadOp, vsr.ReadOp, vsr.CheckView, vsr.ViewOK:
		e.Purpose = engine.PurposeHeartbeat
	case vsr.StartViewChange, vsr.DoViewChange, vsr.Notice, vsr.StartView, vsr.GetView, vsr.Progress, vsr.HandOver:
		e.Purpose = engine.PurposeElection
	}
	if m.Kind == vsr.Commit && m.Seq == 0 { // it only announces the commit number, and gets no answer
		e.Purpose = engine.PurposeReplication
	}
	return e
}

// addEntry counts an entry's commands, as far as its body is in memory.
func addEntry(e *engine.TraceEvent, x *vsr.Entry) {
	e.Index = uint64(x.Op)
	e.Commands += int(x.Count)
	commands, _ := unbatch(x, nil)
	for i := range commands {
		e.Payload += len(commands[i].Data)
	}
}

// onOutput is called before the core's output is carried out. The parameter "silence" is the time since the
// primary was last heard.
func (t *tracer) onOutput(out *vsr.Output, silence time.Duration) {
	t.onWrites(out.Persist)
	for i := range out.Send {
		m := &out.Send[i]
		switch {
		case m.Kind != vsr.StartViewChange:
		case m.Seq != 0: // the suspicion is withdrawn
			t.suspected = 0
		case m.View != t.suspected && t.role.Role == engine.RoleFollower:
			t.suspected = m.View
			t.note(fmt.Sprintf("suspects the primary after %d\u00a0ms of silence", silence.Milliseconds()))
		}
	}
	if len(out.Apply) > 0 {
		e := engine.TraceEvent{Kind: engine.TraceCommitted, Term: termOf(out.Apply[len(out.Apply)-1].View)}
		for i := range out.Apply {
			addEntry(&e, &out.Apply[i])
		}
		t.report(e)
	}
}

// onWrites reports the writes that are handed to the journal together as one.
func (t *tracer) onWrites(writes []vsr.Write) {
	e := engine.TraceEvent{Kind: engine.TraceWrite}
	for i := range writes {
		switch w := &writes[i]; {
		case w.Kind == vsr.WriteRecord:
			e.Name, e.Purpose, e.Seq = "view", engine.PurposeElection, uint64(w.Ticket)
		case w.Kind == vsr.WriteEntry && !t.memory:
			if e.Name == "" {
				e.Name, e.Purpose = "log", engine.PurposeReplication
			}
			e.Seq = uint64(w.Ticket)
			addEntry(&e, &w.Entry)
		}
	}
	if e.Name != "" {
		t.report(e)
	}
}

func (t *tracer) onDurable(ticket vsr.Ticket) {
	t.report(engine.TraceEvent{Kind: engine.TraceSynced, Seq: uint64(ticket)})
}

func (t *tracer) onStatus(s *engine.Status, isPrimary bool) {
	e := engine.TraceEvent{Kind: engine.TraceRole, Role: s.Role, Term: s.Term}
	switch {
	case s.Role == engine.RoleLeader:
		e.Name = "primary of " + TermText(s.Term)
	case s.Role == engine.RoleFollower && isPrimary:
		e.Role, e.Name = engine.RoleCandidate, "waiting to serve "+TermText(s.Term)
	case s.Role == engine.RoleFollower:
		e.Name = "backup in " + TermText(s.Term)
	case s.Role == engine.RoleCandidate:
		e.Name = "changing to " + TermText(s.Term)
	}
	if e != t.role {
		t.role = e
		t.report(e)
	}
}

// onDoubt reports the first reason to doubt the primary, which was last heard at the given time.
func (t *tracer) onDoubt(why string, heard time.Time) {
	if !heard.Equal(t.doubted) {
		t.doubted = heard
		t.note(why + ", and shortens its timeout")
	}
}

func (t *tracer) note(text string) { t.report(engine.TraceEvent{Kind: engine.TraceNote, Name: text}) }
