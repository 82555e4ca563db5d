// Package traced reports what hashicorp/raft does to engine.Config.Trace. It wraps raft's transport
// and log store, so the library is not patched, and a replica without a trace runs none of this code.
//
// Read traced.go first, then transport.go and store.go.
package traced

import (
	"fmt"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
)

// Tracer reports the events of one replica. A nil Tracer reports nothing, and wraps nothing.
type Tracer struct {
	report func(engine.TraceEvent)
	// commands returns the proposals in an entry of raft's log.
	commands func(*raft.Log) []engine.Entry
	writes   atomic.Uint64
}

// New returns nil if report is nil.
func New(report func(engine.TraceEvent), commands func(*raft.Log) []engine.Entry) *Tracer {
	if report == nil {
		return nil
	}
	return &Tracer{report: report, commands: commands}
}

// Note says why the replica acts.
func (t *Tracer) Note(why string) {
	if t != nil {
		t.report(engine.TraceEvent{Kind: engine.TraceNote, Name: why})
	}
}

// State reports raft's new state.
func (t *Tracer) State(s raft.RaftState, term uint64) {
	if t == nil {
		return
	}
	e := engine.TraceEvent{Kind: engine.TraceRole, Term: engine.Term(term)}
	switch s {
	case raft.Leader:
		e.Role, e.Name = engine.RoleLeader, fmt.Sprintf("leader of term %d", term)
	case raft.Candidate:
		e.Role = engine.RoleCandidate
	case raft.Shutdown:
		e.Role = engine.RoleStopped
	}
	t.report(e)
}

// Committed reports entries that raft has passed to its FSM.
func (t *Tracer) Committed(logs []*raft.Log) {
	if t != nil {
		t.report(t.ofLogs(engine.TraceCommitted, logs))
	}
}

// ofLogs describes one or more entries.
func (t *Tracer) ofLogs(kind engine.TraceKind, logs []*raft.Log) engine.TraceEvent {
	last := logs[len(logs)-1]
	e := engine.TraceEvent{Kind: kind, Purpose: engine.PurposeReplication, Term: engine.Term(last.Term), Index: last.Index}
	for _, l := range logs {
		for _, c := range t.commands(l) {
			e.Commands++
			e.Payload += len(c.Data)
		}
	}
	return e
}

// Sent reports a request or a response that this replica sends. If bytes is 0, the message is encoded by raft.
func (t *Tracer) Sent(to raft.ServerID, message any, bytes int) {
	if t == nil {
		return
	}
	e := t.describe(message)
	e.Kind, e.Peer, e.Bytes = engine.TraceSent, engine.NodeID(to), bytes
	if bytes == 0 {
		e.Bytes = encodedBytes(message)
	}
	t.report(e)
}

// Received reports a request or a response that this replica has got.
func (t *Tracer) Received(from raft.ServerID, message any) {
	if t == nil {
		return
	}
	e := t.describe(message)
	e.Kind, e.Peer = engine.TraceReceived, engine.NodeID(from)
	t.report(e)
}

// HeartbeatResponse marks the response to a heartbeat. To raft, it is like that to any AppendEntries.
type HeartbeatResponse struct{ *raft.AppendEntriesResponse }

// Read is a question that a follower asks for a read, or the reply.
type Read struct {
	Name        string
	Term, Index uint64
}

// IsHeartbeat uses the same rule as raft's own transport.
func IsHeartbeat(r *raft.AppendEntriesRequest) bool {
	return r.Term != 0 && r.PrevLogEntry == 0 && r.PrevLogTerm == 0 && len(r.Entries) == 0 && r.LeaderCommitIndex == 0
}

// responseTo returns a response in the form that Sent and Received need.
func responseTo(request, response any) any {
	req, isAppend := request.(*raft.AppendEntriesRequest)
	resp, isAnswered := response.(*raft.AppendEntriesResponse)
	if isAppend && isAnswered && IsHeartbeat(req) {
		return HeartbeatResponse{resp}
	}
	return response
}

func (t *Tracer) describe(message any) engine.TraceEvent {
	event := func(name string, p engine.TracePurpose, term, index uint64) engine.TraceEvent {
		return engine.TraceEvent{Name: name, Purpose: p, Term: engine.Term(term), Index: index}
	}
	switch m := message.(type) {
	case *raft.AppendEntriesRequest:
		return t.describeAppend(m)
	case *raft.AppendEntriesResponse:
		return event(reply("AppendEntries", m.Success), engine.PurposeReplication, m.Term, m.LastLog)
	case HeartbeatResponse:
		return event(reply("Heartbeat", m.Success), engine.PurposeHeartbeat, m.Term, 0)
	case Read:
		return event(m.Name, engine.PurposeHeartbeat, m.Term, m.Index)
	case *raft.RequestPreVoteRequest:
		return event("RequestPreVote", engine.PurposeElection, m.Term, m.LastLogIndex)
	case *raft.RequestPreVoteResponse:
		return event(reply("RequestPreVote", m.Granted), engine.PurposeElection, m.Term, 0)
	case *raft.RequestVoteRequest:
		return event("RequestVote", engine.PurposeElection, m.Term, m.LastLogIndex)
	case *raft.RequestVoteResponse:
		return event(reply("RequestVote", m.Granted), engine.PurposeElection, m.Term, 0)
	case *raft.TimeoutNowRequest:
		return event("TimeoutNow", engine.PurposeElection, 0, 0)
	case *raft.TimeoutNowResponse:
		return event(reply("TimeoutNow", true), engine.PurposeElection, 0, 0)
	case *raft.InstallSnapshotRequest:
		return event("InstallSnapshot", "", m.Term, m.LastLogIndex)
	case *raft.InstallSnapshotResponse:
		return event(reply("InstallSnapshot", m.Success), "", m.Term, 0)
	}
	return event(fmt.Sprintf("%T", message), "", 0, 0)
}

func (t *Tracer) describeAppend(m *raft.AppendEntriesRequest) engine.TraceEvent {
	if IsHeartbeat(m) {
		return engine.TraceEvent{Name: "Heartbeat", Purpose: engine.PurposeHeartbeat, Term: engine.Term(m.Term)}
	}
	e := engine.TraceEvent{Name: "AppendEntries (empty)", Purpose: engine.PurposeReplication, Index: m.PrevLogEntry}
	if len(m.Entries) > 0 {
		e = t.ofLogs("", m.Entries)
		e.Name = "AppendEntries"
	}
	e.Term = engine.Term(m.Term)
	return e
}

func reply(request string, ok bool) string {
	if ok {
		return request + " OK"
	}
	return request + " refused"
}

// encoding is that of raft.NetworkTransport.
var encoding = func() *codec.MsgpackHandle {
	h := new(codec.MsgpackHandle)
	h.TimeNotBuiltin = true
	return h
}()

// encodedBytes encodes a message once more, because raft's transport does not tell its size.
func encodedBytes(message any) int {
	n := counter(1) // a request begins with its type, and a response with an empty error
	switch m := message.(type) {
	case HeartbeatResponse:
		message = m.AppendEntriesResponse
	case *raft.InstallSnapshotRequest:
		n += counter(m.Size)
	}
	_ = codec.NewEncoder(&n, encoding).Encode(message) // raft reports a message that cannot be encoded
	return int(n)
}

type counter int

func (c *counter) Write(b []byte) (int, error) {
	*c += counter(len(b))
	return len(b), nil
}
