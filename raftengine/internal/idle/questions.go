package idle

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// The shared connections also carry the questions with which a follower serves a read (package followerread). A question
// has the format of a heartbeat, but raft never sees it, and no standing heartbeat answers it. A release before feature
// level 10 would take it for a heartbeat.

// Question is what a follower asks for a read.
type Question uint8

// The questions.
const (
	AskTerm           = Question(beatAsksTerm)           // which is your term?
	AskIndex          = Question(beatAsksIndex)          // to the leader: which is the read index, and who are the voters?
	AskConfirmedIndex = Question(beatAsksConfirmedIndex) // to the leader: which is the read index, once a quorum has confirmed you?
)

// Reply is the answer to a Question. The reply to AskTerm has only Term.
type Reply struct {
	Term, Index uint64
	Voters      uint64 // a hash; 0 if IsConfirmed
	IsConfirmed bool
}

// Responder answers the questions of other replicas. Any goroutine may call the methods, and they do not block.
type Responder interface {
	// Answer returns false if the replica has no reply now.
	Answer(from raft.ServerID, q Question) (Reply, bool)
	// Confirm calls "then" once, when a quorum has confirmed that the replica leads, or with false.
	Confirm(from raft.ServerID, then func(Reply, bool))
}

// Ask sends a question at once, and does not wait for the reply. Without a connection it fails, and dials one for
// later questions. The function "then" is called at most once. It must not block, and must not call this package.
func (g *Group) Ask(to raft.ServerID, q Question, then func(Reply, bool)) {
	c := g.hub.link(engine.NodeID(to)).currentOrDial(g)
	x := &call{g: g, heartbeat: heartbeat{kind: beatKind(q), group: g.group.ID, incarnation: g.group.Incarnation}}
	x.ended = func() {
		a := &x.answer
		then(Reply{Term: a.term, Index: a.last, Voters: a.run, IsConfirmed: a.success}, x.err == nil && a.kind == replied)
	}
	if c == nil || c.register(x, probesMax) != nil {
		then(Reply{}, false)
		return
	}
	c.out.post(x)
}

// currentOrDial returns the connection, or nil. It begins a dial if there is none or the peer is silent, but not for every call.
func (l *link) currentOrDial(g *Group) *linkConn {
	l.mu.Lock()
	defer l.mu.Unlock()
	if (l.conn == nil || l.conn.isSilentFor(g)) && time.Since(l.dialedToAsk) >= linkDialPause {
		l.dialedToAsk = time.Now()
		l.dial()
	}
	return l.conn
}

// answerQuestion returns false if the answer is sent later, because a quorum must confirm the leader first.
func (g *Group) answerQuestion(from *servedConn, b *heartbeat) (heartbeatAnswer, bool) {
	id, q, number := raft.ServerID(from.from), Question(b.kind), b.number
	if q != AskConfirmedIndex {
		if reply, ok := g.replica.Answer(id, q); ok || q == AskTerm {
			return reply.answer(number, ok), true
		}
	}
	g.replica.Confirm(id, func(reply Reply, ok bool) { from.out.post(reply.answer(number, ok)) })
	return heartbeatAnswer{}, false
}

func (r Reply) answer(number uint32, ok bool) heartbeatAnswer {
	if !ok {
		return heartbeatAnswer{number: number, kind: notParticipating}
	}
	return heartbeatAnswer{number: number, kind: replied, term: r.Term, last: r.Index, run: r.Voters, success: r.IsConfirmed}
}
