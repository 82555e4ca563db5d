package server

import (
	"context"
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/server/internal/budget"
)

// Nobody knows the size of an answer before it is made, and room for limits.result_bytes each would
// allow only a few calls at once. So a call gets room for what its connection's newest answers
// needed, and more while the node is idle. If that was too little,
//   - the replica drops the answer to a read, and the read is made again with room for any answer;
//   - the result of a command takes from the spare pool. If that is full too, the result is dropped.

// callKind is a kind of calls whose answers probably have similar sizes.
type callKind uint8

const (
	readCall callKind = iota
	commandCall
	fetchingCall // a command that can return the values of keys
	callKinds
)

// kindOf is only a guess for other machines than the key-value machine, and a wrong one does no harm.
func kindOf(command []byte) callKind {
	if len(command) > 0 && (kv.Op(command[0]) == kv.OpTxn || kv.Op(command[0]) == kv.OpGet) {
		return fetchingCall
	}
	return commandCall
}

const (
	// answerBytesMin is the least room for one answer. It also covers the call's own memory.
	answerBytesMin = 1 << 10
	// partBytesMin is the least room for calls that start together.
	partBytesMin = 16 << 10
)

// askForAnswers asks for room for the answers to the first n of some calls. With the argument "sure",
// each gets room for the longest possible answer.
func (t *tab) askForAnswers(group string, kind callKind, calls int, sure bool) (room *budget.Lease, n int) {
	pool, most := t.s.pools.answers, max(t.s.resultBytesOf(group), answerBytesMin)
	each := min(most, max(answerBytesMin, int(t.conn.expected[kind].Load())))
	if sure {
		each = most
	}
	n = min(calls, max(1, pool.Size()/16/each)) // so that some are executed while others are sent
	most = int(min(int64(n)*int64(most), budgetBytesMax))
	return pool.Ask(t.holder(group), min(max(n*each, partBytesMin), most), most), n
}

// learn notes the size of some answers.
func (c *connection) learn(kind callKind, bytes, calls int) {
	c.expected[kind].Store(int64(max(answerBytesMin, 2*(bytes/calls))))
}

// needsMoreRoom reports whether a read may have failed only because of its AnswerBytes.
func (s *Server) needsMoreRoom(group string, room int, err error) bool {
	return err != nil && errors.Is(err, engine.ErrTooLarge) && room < s.resultBytesOf(group)
}

// resultDropped is the error for a command whose result found no room.
func resultDropped(command service.Token, duplicate bool) error {
	return &engine.Error{Code: engine.CodeResultGone, Happened: engine.Yes, Index: command.Number, Duplicate: duplicate,
		Message: "the command happened, but this node had no room for its result: send fewer such commands at once; " + aboutBudget}
}

// reserve waits for room for one answer, in place of the request's previous answer.
func (t *tab) reserve(ctx context.Context, group string, kind callKind, sure bool) (int, error) {
	t.forgetAnswer()
	t.answer, _ = t.askForAnswers(group, kind, 1, sure)
	err := t.await(ctx, t.answer, nil)
	return t.answer.Amount(), err
}

// answered gives back the room that an answer has not needed.
func (t *tab) answered(kind callKind, bytes int) {
	t.conn.learn(kind, bytes, 1)
	t.answer.Keep(bytes, "")
}

// holdLong waits for room for events or later answers that are about to be sent, until forgetAnswer. The
// replica has them in memory already, and the copy of a usual page is within what the request counts for.
func (t *tab) holdLong(ctx context.Context, bytes int) error {
	if bytes <= openBytes*3/4 {
		return nil
	}
	t.answer = t.s.pools.answers.Ask(t.holder(""), bytes, bytes)
	return t.awaitBriefly(ctx, t.answer)
}

// forgetAnswer is called when the request's answer has been sent.
func (t *tab) forgetAnswer() {
	t.answer.Release()
	t.surplus.Release()
}

// propose executes the command of an HTTP request or of a gRPC call within the budget.
func (s *Server) propose(ctx context.Context, group string, c service.Command) (service.Receipt, error) {
	t, kind := tabOf(ctx), kindOf(c.Data)
	room, err := t.reserve(ctx, group, kind, false)
	if err != nil {
		return service.Receipt{}, err
	}
	c.Client = t.client
	rec, err := s.svc.Propose(ctx, group, c)
	bytes := len(rec.Value) + len(rec.Err)
	t.answered(kind, bytes)
	if bytes > room {
		if t.surplus = s.pools.spare.Try(t.holder(""), bytes-room); t.surplus == nil {
			return service.Receipt{}, resultDropped(rec.Token, rec.Duplicate)
		}
	}
	return rec, err
}

// query is like propose, for a read.
func (s *Server) query(ctx context.Context, group string, q service.ReadQuery) (a service.Answer, err error) {
	t := tabOf(ctx)
	q.Client = t.client
	for _, sure := range []bool{false, true} {
		if q.AnswerBytes, err = t.reserve(ctx, group, readCall, sure); err != nil {
			return a, err
		}
		if a, err = s.svc.Query(ctx, group, q); !s.needsMoreRoom(group, q.AnswerBytes, err) {
			break
		}
	}
	t.answered(readCall, len(a.Value))
	return a, err
}
