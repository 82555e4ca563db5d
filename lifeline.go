package diarchy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/protocol/lifeline"
	"github.com/diarchy/diarchy/internal/protocol/owners"
)

// These lines do not compile if packages lifeline and service differ in a limit.
var (
	_ = [1]struct{}{}[lifeline.CallsMax-service.CallsMax]
	_ = [1]struct{}{}[lifeline.TimeoutMin-service.SessionTimeoutMin]
	_ = [1]struct{}{}[lifeline.TimeoutMax-service.SessionTimeoutMax]
)

// ErrGivenUp means that a command was executed and had to wait, and that its context ended before the
// machine answered. The machine has been told.
var ErrGivenUp = &engine.Error{Code: codeGivenUp, Happened: engine.Yes, Message: "the call was given up"}

// SessionOptions cannot change after the session is opened.
type SessionOptions struct {
	// Timeout, from 1 s to 24 h, makes the group end the session, and tell its machine, when it has not
	// heard from this node for so long. The node keeps the session alive until it is closed.
	Timeout time.Duration
}

// A Session is a caller of its own for the machine, which can give it something to hold until it ends,
// such as a lock. It is safe for concurrent use.
type Session[C, R any] struct{ s *session }

// OpenSession opens a session. ctx bounds only OpenSession itself.
func (g *Group[C, R]) OpenSession(ctx context.Context, o SessionOptions) (*Session[C, R], error) {
	if f := lifeline.CheckTimeout(o.Timeout); f != nil {
		return nil, errorOf(f, engine.No)
	}
	if err := g.g.n.enter(); err != nil {
		return nil, err
	}
	defer g.g.n.calls.Done()
	s, err := g.g.newSession(ctx, o.Timeout)
	if err != nil {
		return nil, err
	}
	s.line.Done() // so that Node.Close closes it
	return &Session[C, R]{s}, nil
}

// Propose is like [Group.Propose]. When the session has ended, the error is engine.ErrSessionExpired.
func (s *Session[C, R]) Propose(ctx context.Context, command C) (R, error) {
	return propose[R](ctx, s.s.g.name, command, s.s.propose)
}

// Done is closed when the session has ended, or may have: it or the node was closed, the group has ended
// it, or nine tenths of its timeout have passed since the start of the last keep-alive that the group
// confirmed. Stop all work that depends on what the session holds.
func (s *Session[C, R]) Done() <-chan struct{} { return s.s.line.Done() }

// Err returns nil until Done is closed, and then the reason.
func (s *Session[C, R]) Err() error { return errorOf(s.s.line.Ended(), engine.No) }

// Close removes the session from the group. Later commands in it fail, and so do those that wait for
// their answers.
func (s *Session[C, R]) Close(ctx context.Context) error {
	s.s.line.End(lifeline.ErrClosed)
	n := s.s.g.n
	if n.enter() != nil {
		return nil // Node.Close has done what can be done
	}
	defer n.calls.Done()
	_, err := n.persist(ctx, false, func() error { return s.s.Remove(ctx) })
	return err
}

func (s *session) propose(ctx context.Context, command []byte) ([]byte, error) {
	r, err := s.submit(ctx, service.Command{Data: command})
	return r.Value, err
}

// submit is group.submit for a session that the program has opened.
func (s *session) submit(ctx context.Context, c service.Command) (service.Receipt, error) {
	if f := s.line.Ended(); f != nil {
		return service.Receipt{}, errorOf(f, engine.No)
	}
	if err := s.g.n.enter(); err != nil {
		return service.Receipt{}, err
	}
	defer s.g.n.calls.Done()
	bound, release := s.line.Bind(ctx)
	defer release()
	r, _, err := s.send(bound, c)
	if err == nil {
		r.Value, err = s.answer(ctx, r)
		return r, err
	}
	if f := s.line.Ended(); f != nil && errors.Is(err, context.Canceled) && ctx.Err() == nil {
		err = errorOf(f, engine.HappenedOf(err))
	}
	return service.Receipt{}, err
}

// answer returns the machine's answer to a command, which may come later than its receipt.
func (s *session) answer(ctx context.Context, r service.Receipt) ([]byte, error) {
	if r.Later() {
		end, f := s.line.Wait(ctx, callOf(r))
		if f != nil {
			return nil, errorOf(f, engine.Yes)
		}
		r.Value, r.Err = bytes.Clone(end.Value), end.Err
	}
	if r.Err != "" {
		return r.Value, refused(r.Err)
	}
	return r.Value, nil
}

// recall sees to it that a command with an unknown outcome leaves no call behind. The command stays in the
// window until then.
func (s *session) recall(c service.Command) {
	c.Data = bytes.Clone(c.Data)
	s.line.Recall(func(ctx context.Context) (lifeline.Call, *lifeline.Failure) {
		switch r, _, err := s.execute(ctx, c); {
		case err == nil && r.Later():
			return callOf(r), nil
		case errors.Is(err, engine.ErrKeyReused), errors.Is(err, engine.ErrWaiting), errors.Is(err, engine.ErrGivenUp): // a call with this key is an earlier command's
			return lifeline.Call{}, nil
		case errors.Is(err, engine.ErrResultGone):
			return lifeline.Call{Number: engine.AsError(err).Index}, nil
		default:
			return lifeline.Call{}, failureOf(err)
		}
	}, func() { s.window.Leave(c.Session.Seq) })
}

// KeepAlive implements lifeline.Remote.
func (s *session) KeepAlive(ctx context.Context, _ int) *lifeline.Failure {
	return s.ask(ctx, func(node service.Service) error { return node.KeepAlive(ctx, s.g.name, s.id, owners.Program) })
}

// Await implements lifeline.Remote.
func (s *session) Await(ctx context.Context, history [16]byte, numbers []uint64) (ends []lifeline.End, f *lifeline.Failure) {
	f = s.ask(ctx, func(node service.Service) error {
		ended, err := node.AwaitCalls(ctx, s.g.name, s.calls(history, numbers...))
		for _, e := range ended {
			ends = append(ends, endOf(e))
		}
		return err
	})
	return ends, f
}

// GiveUp implements lifeline.Remote.
func (s *session) GiveUp(ctx context.Context, c lifeline.Call) (lifeline.End, *lifeline.Failure) {
	var end service.CallEnd
	f := s.ask(ctx, func(node service.Service) (err error) {
		end, err = node.GiveUp(ctx, s.g.name, s.calls(c.History, c.Number))
		return err
	})
	return endOf(end), f
}

// Remove implements lifeline.Remote.
func (s *session) Remove(ctx context.Context) error {
	return s.g.n.Framework().CloseSession(ctx, s.g.name, s.id, 0)
}

func (s *session) ask(ctx context.Context, request func(service.Service) error) *lifeline.Failure {
	_, err := s.g.n.persist(ctx, false, func() error { return request(s.g.n.Framework()) })
	return failureOf(err)
}

func (s *session) calls(history [16]byte, numbers ...uint64) service.Calls {
	return service.Calls{Session: s.id, Owner: owners.Program, History: history, Numbers: numbers}
}

func callOf(r service.Receipt) lifeline.Call {
	return lifeline.Call{History: r.Token.History, Number: r.Token.Number}
}

func endOf(e service.CallEnd) lifeline.End {
	return lifeline.End{Number: e.Number, How: lifeline.Ending(e.How), History: e.Token.History, State: e.Token.Number, Value: e.Value, Err: e.Err}
}

func errorOf(f *lifeline.Failure, h engine.Happened) error {
	if f == nil {
		return nil
	}
	e := &engine.Error{Code: engine.Code(f.Code), Happened: h, Message: f.Message}
	if f.Cause != nil {
		return fmt.Errorf("%w: %w", f.Cause, e)
	}
	return e
}

func failureOf(err error) *lifeline.Failure {
	if err == nil {
		return nil
	}
	return &lifeline.Failure{Code: string(engine.AsError(err).Code), Message: err.Error()}
}
