package client

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// Entry is one committed command.
type Entry struct {
	Number uint64
	Time   time.Time
	Data   []byte
	// History is the history that Number belongs to; see [Token].
	History [16]byte
}

// Tail yields a group's committed commands in order. It starts at the command with the number
// "from", or at the next new command if "from" is 0. When a node fails, Tail continues from
// another node. When ctx ends, or when a retry cannot help, Tail yields an error and ends. If the
// log no longer has the next command, the error is ErrCompacted, and its Index is the number of the
// oldest command in the log. Tail also ends with the errors of [Group.WaitIndex].
func (g *Group) Tail(ctx context.Context, from uint64) iter.Seq2[Entry, error] {
	return g.TailFrom(ctx, Token{Number: from})
}

// TailFrom is Tail for a program that continues where it has stopped. Give it the History of the
// last Entry, and the number after that entry's. If that history has ended, the error is
// ErrOtherHistory. A zero history stands for the present one.
func (g *Group) TailFrom(ctx context.Context, from Token) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		next := from
		if next.Number == 0 || next.History == [16]byte{} {
			now, err := g.waitOnce(ctx, Token{}, 0)
			if err != nil {
				yield(Entry{}, err)
				return
			}
			next = Token{History: cmp.Or(next.History, now.History), Number: cmp.Or(next.Number, now.Number+1)}
		}
		t := g.followTry()
		for {
			e, more := g.tailOnce(ctx, t, &next, yield)
			if !more {
				return
			}
			if e.Code == pb.CodeBusy && e.Index > 0 {
				next.Number = e.Index // the node dropped this slow reader: continue from there
			}
			if e = t.afterFailure(ctx, g.c, nil, e); e != nil {
				yield(Entry{}, e)
				return
			}
		}
	}
}

func (g *Group) followTry() *try {
	t := g.c.newTry(nil, false, true)
	t.readOnly, t.follows, t.polls = true, true, true
	return t
}

// tailOnce reads from one node until the stream ends. The result "more" is false if the caller
// stopped the iteration.
func (g *Group) tailOnce(ctx context.Context, t *try, next *Token, yield func(Entry, error) bool) (e *Error, more bool) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	n, e := t.reach(ctx, g.c)
	if e != nil {
		return e, true
	}
	beat := g.c.expectHeartbeat(cancel)
	defer beat.stop()
	asked := g.c.incarnation()
	s, err := n.rpc.Tail(ctx, &pb.TailRequest{Group: g.name, From: next.Number, History: next.History[:]})
	if err != nil {
		return fromConnect(err), true
	}
	defer s.Close()
	for beat.await(s.Receive) {
		if !g.c.noteIncarnation(asked, s.Msg().Incarnation) {
			return lost(errFailover), true
		}
		next.learnHistory(s.Msg().History)
		for _, m := range s.Msg().Entries {
			if m.Number < next.Number {
				continue
			}
			if !yield(Entry{Number: m.Number, Time: time.Unix(0, m.Time), Data: m.Data, History: next.History}, nil) {
				return nil, false
			}
			next.Number, t.tries, t.leaderless = m.Number+1, 0, time.Time{}
		}
	}
	if err := s.Err(); err != nil {
		return fromConnect(err), true
	}
	return lost(errors.New("the node ended the stream")), true
}

// learnHistory takes the history from a node's answer, unless the token has one. Nodes of earlier
// releases send none.
func (t *Token) learnHistory(h []byte) {
	if t.History == [16]byte{} {
		copy(t.History[:], h)
	}
}

// WaitIndex waits until a node has applied a command with a higher number than the given one.
// It returns the number of the node's last applied command. If ctx ends first, WaitIndex returns
// an error that wraps ctx's error. Other errors say that no such command will come:
//   - ErrOtherHistory: the group was restored, recovered or created again during the call, and its
//     number is not higher.
//   - ErrNoSuchGroup: the group was destroyed.
//   - ErrNoQuorum: for some seconds, no node that answers has had a leader.
func (g *Group) WaitIndex(ctx context.Context, after uint64) (uint64, error) {
	now, err := g.WaitAfter(ctx, Token{Number: after})
	if errors.Is(err, ErrOtherHistory) {
		if now, again := g.waitOnce(ctx, Token{Number: after}, 0); again == nil && now.Number > after {
			return now.Number, nil
		}
	}
	return now.Number, err
}

// WaitAfter is WaitIndex for a program that waits again and again. Give it the Token of a read, or
// its own last result. If that token's history has ended, also before the call, the error is
// ErrOtherHistory. A zero history stands for the present one.
func (g *Group) WaitAfter(ctx context.Context, after Token) (Token, error) {
	wait := heartbeatEvery
	if after.History == [16]byte{} {
		wait = 0 // first learn the history, so that a retry cannot wait in another one
	}
	for ; ; wait = heartbeatEvery {
		now, err := g.waitOnce(ctx, after, wait)
		if err != nil || now.Number > after.Number {
			return now, err
		}
		if err := ctx.Err(); err != nil {
			return now, &Error{Code: pb.CodeDeadline, Message: "no new command was applied in time: " + err.Error(), cause: err}
		}
		after.History = now.History
	}
}

// waitOnce returns the state of any node, which first waits a while for a command after the given
// state.
func (g *Group) waitOnce(ctx context.Context, after Token, wait time.Duration) (Token, error) {
	if d, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(d))
	}
	req := &pb.WaitIndexRequest{Group: g.name, After: after.Number, History: after.History[:], TimeoutMs: uint32(max(wait.Milliseconds(), 1))}
	res, err := unaryWith(ctx, g.c, g.followTry(), req, pb.DiarchyClient.WaitIndex)
	if err != nil {
		return Token{}, err
	}
	now := Token{History: after.History, Number: res.Number}
	now.learnHistory(res.History)
	return now, nil
}
