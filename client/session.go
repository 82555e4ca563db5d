package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/protocol/lifeline"
	"github.com/diarchy/diarchy/internal/protocol/window"
)

// SessionID is 128 random bits.
type SessionID [16]byte

// SessionOptions cannot change after the session is opened.
type SessionOptions struct {
	// Ordered sessions execute commands in the order of the Propose calls.
	Ordered bool
	// Timeout, from 1 s to 24 h, makes the group end the session, and tell its machine, when it has
	// not heard from this client for so long. The client keeps the session alive until it is closed:
	// see [Session.Done]. It needs feature level 4.
	Timeout time.Duration
}

// Session executes each command exactly once. Many commands can be in flight. The first
// command, or Register, registers the session in the group. Session is safe for concurrent use.
type Session struct {
	g       *Group
	id      SessionID
	ordered bool
	timeout time.Duration
	window  *window.Window
	line    *lifeline.Line

	turn       chan struct{} // a lock with a timeout: held while the session is being registered
	registered atomic.Bool
	opened     time.Time // when the first request to register it was sent; under "turn"
	openedBy   string    // the address of the node that has answered; set before "registered"

	mu        sync.Mutex
	abandoned uint64 // the first command of an ordered session that its caller has given up; 0 for none
	limited   uint64 // the last command that a rate limit has refused; 0 for none
}

// OpenSession makes a session. You need one only for its options, because Group.Propose manages
// sessions by itself.
func (g *Group) OpenSession(o SessionOptions) (*Session, error) {
	if f := lifeline.CheckTimeout(o.Timeout); f != nil {
		return nil, errorOf(f, No)
	}
	s := &Session{g: g, ordered: o.Ordered, timeout: o.Timeout, window: window.New(g.c.cfg.SessionWindow), turn: make(chan struct{}, 1)}
	s.line = g.c.lines.New(remote{s})
	_, _ = rand.Read(s.id[:]) // never fails
	return s, nil
}

// ID is the session's id, the value of the HTTP header Diarchy-Session.
func (s *Session) ID() SessionID { return s.id }

// Register registers the session in the group now, and not with its first command. Its timeout runs
// from then on.
func (s *Session) Register(ctx context.Context) error {
	if f := s.line.Ended(); f != nil {
		return errorOf(f, No)
	}
	if e := s.register(ctx); e != nil {
		return e
	}
	return nil
}

// Done is closed when the session has ended, or may have: it or the client was closed, the group has
// ended it, or nine tenths of its timeout have passed since the sending of the last keep-alive that the
// group confirmed. Stop all work that depends on what the session holds, such as a lock.
func (s *Session) Done() <-chan struct{} { return s.line.Done() }

// Err returns nil until Done is closed, and then the reason: usually ErrSessionExpired or ErrClosed.
func (s *Session) Err() error {
	select {
	case <-s.Done():
		return errorOf(s.line.Ended(), No)
	default:
		return nil
	}
}

// Propose makes the group execute a command exactly once; see Group.Propose for errors. When
// the session has expired, Propose returns ErrSessionExpired: only the caller knows which
// commands to repeat in a new session.
func (s *Session) Propose(ctx context.Context, command []byte) (Result, error) {
	res, e := s.propose(ctx, request{data: command})
	if e != nil {
		return res, e.err
	}
	return res, nil
}

// proposeError is the final error, and whether an earlier attempt may have been executed.
type proposeError struct {
	err   *Error
	maybe bool
	// collided: the session had a command with this number already, which may be another process's.
	collided bool
}

func (s *Session) propose(ctx context.Context, r request) (Result, *proposeError) {
	var ans answer
	var failed *proposeError
	if s.timeout == 0 {
		ans, failed = s.send(ctx, r)
	} else {
		ans, failed = s.sendTimed(ctx, r)
	}
	if failed != nil {
		return Result{}, failed
	}
	var e *Error
	if ans.refusal == fsm.Later {
		ans, e = s.await(ctx, ans)
	}
	res, err := resultOf(ans, e)
	if err != nil {
		return res, &proposeError{err: fromConnect(err), maybe: true}
	}
	return res, nil
}

// send returns a command's receipt. r needs only its data and key.
func (s *Session) send(ctx context.Context, r request) (answer, *proposeError) {
	forwarder, err := s.prepare(ctx, r.key != "")
	if err != nil {
		return answer{}, &proposeError{err: err}
	}
	seq, acked, err := s.enter(ctx)
	if err != nil {
		return answer{}, &proposeError{err: err}
	}
	if !s.awaitTurn(ctx, seq) {
		e := errClosed
		if ctx.Err() != nil {
			e = &Error{Code: pb.CodeRateLimited, cause: ctx.Err(),
				Message: "earlier commands of this ordered session wait for the token's rate limit, and the caller stopped waiting: " + ctx.Err().Error()}
		}
		s.leave(seq, e)
		return answer{}, &proposeError{err: e}
	}
	t := s.g.c.newTry(s.g, true, true)
	t.session, t.prefer = s, forwarder
	r.session, r.seq, r.acked = s.id, seq, acked
	ans, e := s.g.callStream(ctx, t, r)
	// A duplicate is this command only if an earlier attempt may have arrived. It must not be sent again either way.
	// With a key, the group itself tells a repeat from a collision, which it reports as session_expired.
	collided := r.key == "" && !t.maybe && (ans.duplicate || e != nil && e.Duplicate)
	if collided {
		e = &Error{Code: pb.CodeOutcomeUnknown, Happened: Maybe, Message: "the session already had a command with this number: " +
			"a clone of this process has used the session, or a proxy has repeated the request; check the state before you send the command again"}
	}
	if e == nil {
		s.window.Leave(seq)
		return ans, nil
	}
	if isExpiry(e) {
		s.line.End(&lifeline.Failure{Code: e.Code, Message: e.Error()})
	}
	if s.timeout != 0 && (e.Happened == Maybe || e.Code == pb.CodeResultGone) {
		s.recall(r)
	} else {
		s.leave(seq, e)
	}
	return answer{}, &proposeError{err: e, maybe: t.maybe, collided: collided}
}

// register opens the session in the group, once. If it fails, no command was sent.
func (s *Session) register(ctx context.Context) *Error {
	if s.registered.Load() {
		return nil
	}
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return &Error{Code: pb.CodeDeadline, cause: ctx.Err(),
			Message: "another call is still opening the session, and the caller stopped waiting: " + ctx.Err().Error()}
	}
	if s.registered.Load() {
		return nil
	}
	if s.opened.IsZero() {
		s.opened = time.Now()
	}
	req := &pb.OpenSessionRequest{Group: s.g.name, Session: s.id[:], Ordered: s.ordered, TimeoutMs: milliseconds(s.timeout)}
	t := s.g.c.newTry(nil, false, true)
	t.quick = true
	if _, err := unaryWith(ctx, s.g.c, t, req, pb.DiarchyClient.OpenSession); err != nil {
		e := *fromConnect(err)
		e.Happened = No
		return &e
	}
	if s.timeout != 0 {
		if f := s.line.Keep(ctx, s.timeout, s.opened); f != nil {
			return errorOf(f, No)
		}
	}
	s.openedBy = t.answeredBy
	s.registered.Store(true)
	return nil
}

// enter takes the next sequence number. It waits while the window is full.
func (s *Session) enter(ctx context.Context) (seq, ackedBelow uint64, _ *Error) {
	seq, ackedBelow, err := s.window.Enter(ctx, s.g.c.ctx.Done())
	if err == nil {
		return seq, ackedBelow, nil
	}
	if errors.Is(err, window.ErrClosed) {
		return 0, 0, errClosed
	}
	if ended, ok := errors.AsType[*Error](err); ok {
		return 0, 0, ended
	}
	return 0, 0, &Error{Code: pb.CodeDeadline, cause: err,
		Message: "the session's window is full, and the caller stopped waiting: " + err.Error()}
}

// leave removes a command from the window. In an ordered session an abandoned command
// leaves a gap that no later command may pass. So it is never acknowledged, and the session ends.
func (s *Session) leave(seq uint64, e *Error) {
	if !s.ordered || e == nil || e.Happened == Yes || e.Code == pb.CodeKeyReused { // the command has used its number
		s.window.Leave(seq)
		return
	}
	s.mu.Lock()
	if s.abandoned == 0 || seq < s.abandoned {
		s.abandoned = seq
	}
	s.mu.Unlock()
	s.window.End(afterGap(seq))
	if s.timeout != 0 {
		s.line.End(failureOf(afterGap(seq)))
	}
}

// awaitTurn holds a command of an ordered session back while earlier ones wait for a rate limit. The
// group would refuse it as out of order, and it would use up the rate that those need. The result is
// false if ctx or the client has ended.
func (s *Session) awaitTurn(ctx context.Context, seq uint64) bool {
	if !s.ordered {
		return true
	}
	s.mu.Lock()
	before := min(seq-1, s.limited)
	s.mu.Unlock()
	return s.window.Await(ctx, s.g.c.ctx.Done(), before)
}

// afterAttempt notes an attempt's error, and returns it. If the command waits for an earlier one that was
// abandoned, it returns an error that ends the retries.
func (s *Session) afterAttempt(seq uint64, e *Error) *Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.Code == pb.CodeRateLimited {
		s.limited = max(s.limited, seq)
	}
	switch e.Code {
	case pb.CodeRateLimited, pb.CodeNoRoom, pb.CodeTooManyKeys, pb.CodeSessionOrder, pb.CodeSessionWindow:
		if s.abandoned != 0 && s.abandoned < seq {
			return afterGap(s.abandoned)
		}
	}
	return e
}

func afterGap(abandoned uint64) *Error {
	return &Error{Code: pb.CodeSessionExpired,
		Message: fmt.Sprintf("command %d of this ordered session was abandoned, so no later command can be executed; open another session", abandoned)}
}

// Close removes the session from the group. Later commands in the session fail, and so do those that
// wait for their answers.
func (s *Session) Close(ctx context.Context) error {
	s.line.End(lifeline.ErrClosed)
	s.window.End(&Error{Code: pb.CodeSessionExpired, Message: "the session has been closed; the command was not executed"})
	if !s.registered.Load() {
		return nil
	}
	_, err := unary(ctx, s.g.c, true, &pb.CloseSessionRequest{Group: s.g.name, Session: s.id[:]}, pb.DiarchyClient.CloseSession)
	return err
}
