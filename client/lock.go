package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/protocol/lifeline"
)

// DefaultLockTimeout is the timeout of a lock's own session. It is long enough for the election of a new leader.
const DefaultLockTimeout = 15 * time.Second

// LockOptions configure [KV.Lock].
type LockOptions struct {
	// Value is the key's value while the lock is held. It should tell others who the holder is.
	Value []byte
	// Timeout is how long the lock outlives a holder that has died; 0 is DefaultLockTimeout.
	Timeout time.Duration
	// Session, in place of Timeout, is a session with a timeout that holds the lock. Without it, each lock
	// opens and closes its own. If a lock cannot be released in any other way, the session ends:
	// see [Session.Done].
	Session *Session
}

// A Lock is one grant of a lock. It is safe for concurrent use.
type Lock struct {
	k          KV
	key        string
	session    *Session
	ownSession bool

	ctx   context.Context // ends when the lock is no longer wanted, or may be lost
	end   context.CancelCauseFunc
	watch sync.Once

	waited  atomic.Bool   // the group has said that the lock is held
	granted chan struct{} // closed when "token" is set and the lock is held
	token   Token         // of the command that asked for the lock
	over    chan struct{} // closed when "err" is set, and the lock is neither held nor asked for
	err     error         // why it was not granted, or not held to the end
}

// Lock waits for the lock at key, which waiters get in the order in which they came. It is not reentrant.
// ctx limits only the waiting: the lock is held until Unlock, or until its session ends. If ctx ends while
// another holds the lock, the error is ErrConflict, and wraps the error of ctx.
//
// A waiter whose own session ends, as in a long outage, asks again, at the end of the queue. One in
// LockOptions.Session fails with ErrSessionExpired.
//
// After an error the caller neither holds the lock nor waits for it. If the group does not confirm that
// within a second, the client sees to it in the background. Locks need feature level 4.
func (k KV) Lock(ctx context.Context, key string, o LockOptions) (l *Lock, err error) {
	command := kv.Lock(key, o.Value)
	if o.Session != nil {
		return k.lock(ctx, key, command, o)
	}
	lifeline.Contend(ctx, func() *lifeline.Failure {
		l, err = k.lock(ctx, key, command, o)
		return failureOf(err)
	})
	return l, err
}

// TryLock is like Lock, but does not wait for a holder. It fails with ErrConflict, whose Index is the
// holder's token.
func (k KV) TryLock(ctx context.Context, key string, o LockOptions) (*Lock, error) {
	return k.lock(ctx, key, kv.TryLock(key, o.Value), o)
}

// withdrawWithin is how long a Lock call whose context has ended waits for its request to be withdrawn.
const withdrawWithin = time.Second

func (k KV) lock(ctx context.Context, key string, command []byte, o LockOptions) (_ *Lock, err error) {
	l := &Lock{k: k, key: key, session: o.Session, ownSession: o.Session == nil, granted: make(chan struct{}), over: make(chan struct{})}
	if l.ownSession {
		l.session, err = k.g.OpenSession(SessionOptions{Timeout: cmp.Or(o.Timeout, DefaultLockTimeout)})
	} else if o.Timeout != 0 {
		err = &Error{Code: pb.CodeInvalid, Message: "LockOptions has both a Session and a Timeout: the session's own timeout counts"}
	}
	if err == nil {
		err = k.register(ctx, l.session, command)
	}
	if err != nil {
		return nil, err
	}
	l.ctx, l.end = context.WithCancelCause(context.Background())
	go l.live(command)
	select {
	case <-l.granted:
		return l, nil
	case <-l.over:
		return nil, l.err
	case <-ctx.Done():
	}
	l.end(nil)
	select {
	case <-l.over:
	case <-time.After(withdrawWithin):
	}
	if l.waited.Load() {
		return nil, &Error{Code: pb.CodeConflict, cause: ctx.Err(), Message: fmt.Sprintf("lock %q is held, and the caller stopped waiting: %v", key, ctx.Err())}
	}
	return nil, &Error{Code: pb.CodeDeadline, cause: ctx.Err(), Message: fmt.Sprintf("the caller stopped waiting before the group answered its request for lock %q: %v", key, ctx.Err())}
}

// Token is the fencing token. It is higher than that of every earlier grant of this lock. Send it with
// whatever you do under the lock, to a receiver that refuses a lower token than it has seen.
func (l *Lock) Token() uint64 { return l.token.Number }

// Held is a condition for a transaction of the same group: this grant still holds the lock.
func (l *Lock) Held() kv.Guard { return kv.RevisionIs(l.key, l.Token()) }

// Context ends at Unlock, when the lock may be lost (see [Session.Done]), and soon after somebody has
// deleted its key. [context.Cause] says why.
func (l *Lock) Context() context.Context {
	l.checkSession()
	l.watch.Do(func() { go l.watchKey() })
	return l.ctx
}

func (l *Lock) checkSession() {
	if err := l.session.Err(); err != nil {
		l.end(fmt.Errorf("lock %q may be lost: %w", l.key, err))
	}
}

// Unlock releases the lock. An error says that it may not have been held to the end: ErrConflict if its
// key was deleted, ErrSessionExpired if its session has ended. If ctx ends first, the release goes on in the
// background. Unlock may be repeated.
func (l *Lock) Unlock(ctx context.Context) error {
	l.end(nil)
	select {
	case <-l.over:
		return l.err
	case <-ctx.Done():
		return &Error{Code: pb.CodeDeadline, Happened: Maybe, cause: ctx.Err(),
			Message: fmt.Sprintf("the group has not yet confirmed the release of lock %q: %v", l.key, ctx.Err())}
	}
}

// live acquires, holds and releases the lock. It is a goroutine of its own so that no caller's context can
// cut the release short. All its requests end with the session.
func (l *Lock) live(command []byte) {
	defer close(l.over)
	defer l.end(nil)
	var free bool // the group has neither a grant nor a waiter for this Lock
	free, l.err = l.acquire(command)
	granted := l.err == nil
	if granted {
		close(l.granted)
		select {
		case <-l.ctx.Done():
		case <-l.session.Done():
			l.checkSession()
		}
		free, l.err = l.release()
	} else if !free && !l.ownSession && l.token.Number != 0 {
		free = l.withdraw()
	}
	// Closing a session passes its locks on at once. So one under which work may still run must time out.
	switch {
	case granted && l.session.Err() != nil:
	case l.ownSession: // even if this fails, the keep-alives end
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		defer cancel()
		_ = l.session.Close(ctx)
	case !free:
		l.session.line.End(&lifeline.Failure{Code: pb.CodeSessionExpired,
			Message: fmt.Sprintf("lock %q cannot be released in any other way (%v): close the session, and open another one", l.key, l.err)})
	}
}

func (l *Lock) acquire(command []byte) (free bool, _ error) {
	sending := l.ctx
	if !l.ownSession { // the session goes on, so the command's outcome must become known
		sending = context.Background()
	}
	ans, failed := l.session.sendTimed(sending, request{data: command})
	if failed != nil {
		if failed.err.Code == pb.CodeResultGone {
			l.token.Number = failed.err.Index
		}
		return failed.err.Happened == No, failed.err
	}
	l.token = ans.token
	if ans.refusal == fsm.Later {
		l.waited.Store(true)
		var e *Error
		if ans, e = l.session.await(l.ctx, ans); e != nil {
			return e.Code == pb.CodeGivenUp, e
		}
	}
	o, err := sessionOutcome(resultOf(ans, nil))
	if o.Conflict() {
		return true, &Error{Code: pb.CodeConflict, Index: o.Revision, Message: fmt.Sprintf("lock %q is held, with token %d", l.key, o.Revision)}
	}
	if err == nil {
		return false, l.session.Err()
	}
	return true, err
}

// withdraw ends a request that may be waiting, or may have been granted, and reports whether it has.
func (l *Lock) withdraw() (free bool) {
	ctx, cancel := l.session.line.Bind(context.Background())
	defer cancel()
	if _, f := (remote{l.session}).GiveUp(ctx, lifeline.Call(l.token)); f == nil {
		free, _ = l.release()
	}
	return free
}

func (l *Lock) release() (free bool, _ error) {
	o, err := sessionOutcome(l.session.Propose(context.Background(), kv.DeleteIf(l.key, l.Token())))
	if o.Conflict() {
		return true, l.taken()
	}
	return err == nil, err
}

func (l *Lock) taken() error {
	return &Error{Code: pb.CodeConflict, Message: fmt.Sprintf("lock %q is lost: its key was deleted, or its session was ended", l.key)}
}

// watchKey ends the context when the key has changed.
func (l *Lock) watchKey() {
	if lifeline.Guard(l.ctx, func(ctx context.Context) bool {
		for now, err := range l.k.Watch(ctx, l.key) {
			if err == nil && now.Item.Revision != l.Token() {
				return true
			}
		}
		return false
	}) {
		l.end(l.taken())
	}
}

// PutInSession sets a key that is deleted when the session ends, which must have a timeout. A later Put or
// CAS frees the key from the session; Add and Append do not. It needs feature level 4.
func (k KV) PutInSession(ctx context.Context, s *Session, key string, value []byte) (Written, error) {
	command := kv.PutInSession(key, value)
	if err := k.register(ctx, s, command); err != nil {
		return Written{}, err
	}
	res, err := s.Propose(ctx, command)
	o, err := sessionOutcome(res, err)
	return Written{Token: res.Token, Revision: o.Revision, Existed: o.OK, Duplicate: res.Duplicate}, err
}

// register checks a command that ties a key to a session, and registers the session.
func (k KV) register(ctx context.Context, s *Session, command []byte) error {
	if err := k.refuseKey("a lock, or a key in a session,"); err != nil {
		return err
	}
	if err := kv.CheckCommand(command); err != nil {
		return &Error{Code: pb.CodeInvalid, Message: err.Error()}
	}
	if s == nil || s.timeout == 0 || s.g.name != k.g.name {
		return &Error{Code: pb.CodeInvalid, Message: fmt.Sprintf("expected a session of group %q with SessionOptions.Timeout", k.g.name)}
	}
	return s.Register(ctx)
}

// sessionOutcome decodes the result of a command that was sent in a session with a timeout.
func sessionOutcome(res Result, err error) (kv.Outcome, error) {
	o, undecoded := kv.DecodeOutcome(res.Value)
	switch {
	case errors.Is(err, ErrRefused) && kv.NeedsSession(err.Error()):
		err = &Error{Code: pb.CodeUnsupported, Message: "the group has no locks and no keys in sessions: they need feature level 4 " +
			"(see 'diarchy upgrade status'), and the key-value machine of this release"}
	case err == nil && undecoded != nil:
		err = notKV(undecoded)
	}
	return o, err
}
