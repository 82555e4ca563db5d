package client

import (
	"bytes"
	"context"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/protocol/lifeline"
)

// This file connects a session with its lifeline.Line, which keeps it alive and waits for its calls.

// await waits for the answer to a command whose receipt says that it comes later.
func (s *Session) await(ctx context.Context, receipt answer) (answer, *Error) {
	end, f := s.line.Wait(ctx, lifeline.Call(receipt.token))
	if f != nil {
		e := errorOf(f, Yes)
		e.Index = receipt.token.Number
		return answer{}, e
	}
	return answer{token: Token{end.History, end.State}, value: end.Value, refusal: end.Err, duplicate: receipt.duplicate}, nil
}

// sendTimed is the method send for a session with a timeout: the command ends with the session.
func (s *Session) sendTimed(ctx context.Context, r request) (answer, *proposeError) {
	if f := s.line.Ended(); f != nil {
		return answer{}, &proposeError{err: errorOf(f, No)}
	}
	bound, release := s.line.Bind(ctx)
	defer release()
	ans, e := s.send(bound, r)
	if f := s.line.Ended(); e != nil && f != nil && contextCause(e.err) != nil && ctx.Err() == nil {
		e.err = errorOf(f, e.err.Happened)
	}
	return ans, e
}

// recall sees to it that a command with an unknown outcome leaves no call behind. The command stays in the
// window until then.
func (s *Session) recall(r request) {
	r.data = bytes.Clone(r.data)
	s.line.Recall(func(ctx context.Context) (lifeline.Call, *lifeline.Failure) {
		t := s.g.c.newTry(s.g, true, true)
		t.session, t.maybe = s, true
		r.acked = s.window.AckedBelow()
		switch ans, e := s.g.callStream(ctx, t, r); {
		case e == nil && ans.refusal == fsm.Later:
			return lifeline.Call(ans.token), nil
		case e == nil:
			return lifeline.Call{}, nil
		case e.Code == pb.CodeKeyReused, e.Code == pb.CodeWaiting, e.Code == pb.CodeGivenUp: // a call with this key is an earlier command's
			return lifeline.Call{}, nil
		case e.Code == pb.CodeResultGone:
			return lifeline.Call{Number: e.Index}, nil
		default:
			return lifeline.Call{}, failureOf(e)
		}
	}, func() { s.window.Leave(r.seq) })
}

func errorOf(f *lifeline.Failure, h Happened) *Error {
	return &Error{Code: f.Code, Happened: h, Message: f.Message, cause: f.Cause}
}

func failureOf(err error) *lifeline.Failure {
	if err == nil {
		return nil
	}
	return &lifeline.Failure{Code: CodeOf(err), Message: err.Error(), Cause: contextCause(err)}
}

// remote implements lifeline.Remote.
type remote struct{ *Session }

// try begins at the leader, which has every answer first.
func (r remote) try() *try {
	t := r.g.c.newTry(nil, false, true)
	t.readOnly, t.polls, t.prefer = true, true, r.g.leaderAddr()
	return t
}

func (r remote) KeepAlive(ctx context.Context, earlier int) *lifeline.Failure {
	t := r.try()
	if earlier > 0 {
		t.prefer, t.nodeIndex, t.explore = "", t.nodeIndex+uint32(earlier), true
	}
	_, err := unaryWith(ctx, r.g.c, t, &pb.KeepAliveRequest{Group: r.g.name, Session: r.id[:]}, pb.DiarchyClient.KeepAlive)
	return failureOf(err)
}

func (r remote) Await(ctx context.Context, history [16]byte, numbers []uint64) ([]lifeline.End, *lifeline.Failure) {
	req := &pb.AwaitCallsRequest{Group: r.g.name, Session: r.id[:], History: history[:], Numbers: numbers, TimeoutMs: milliseconds(heartbeatEvery)}
	res, err := unaryWith(ctx, r.g.c, r.try(), req, pb.DiarchyClient.AwaitCalls)
	var ends []lifeline.End
	for _, m := range res.GetEnds() {
		ends = append(ends, endOf(m))
	}
	return ends, failureOf(err)
}

func (r remote) GiveUp(ctx context.Context, c lifeline.Call) (lifeline.End, *lifeline.Failure) {
	req := &pb.GiveUpRequest{Group: r.g.name, Session: r.id[:], History: c.History[:], Number: c.Number}
	res, err := unaryWith(ctx, r.g.c, r.try(), req, pb.DiarchyClient.GiveUp)
	return endOf(res), failureOf(err)
}

func (r remote) Remove(ctx context.Context) error { return r.Close(ctx) }

func endOf(m *pb.CallEnd) lifeline.End {
	end := lifeline.End{Number: m.GetNumber(), How: lifeline.Ending(m.GetHow()), State: m.GetToken().GetNumber(), Value: m.GetValue(), Err: m.GetError()}
	copy(end.History[:], m.GetToken().GetHistory())
	return end
}

// milliseconds rounds up, so that a group never counts a shorter timeout than its client.
func milliseconds(d time.Duration) uint32 {
	return uint32((d + time.Millisecond - 1) / time.Millisecond)
}
