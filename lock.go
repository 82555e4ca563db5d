package diarchy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/protocol/lifeline"
)

// NewKV makes the key-value machine, which has the [Locks]. It is for Config.Machines.
func NewKV(context.Context) (fsm.Machine, error) { return kv.New(), nil }

// Locks are the fair locks of a group that runs the key-value machine, the same that package client takes.
// They need feature level 4. docs/developing/locks.md says what they guarantee.
//
// An election is a lock whose value describes the leader: campaign with Lock, resign with Unlock, and find
// the leader with Holder or Observe.
type Locks struct{ g *Group[[]byte, []byte] }

// OpenLocks is [OpenGroup] for a group whose machine is [NewKV].
func OpenLocks(ctx context.Context, n *Node, spec GroupSpec) (*Locks, error) {
	g, err := OpenGroup[[]byte, []byte](ctx, n, spec)
	if err != nil {
		return nil, err
	}
	return &Locks{g}, nil
}

// LockOptions configure [Locks.Lock].
type LockOptions struct {
	// Value is the key's value while the lock is held. It should tell others who the holder is.
	Value []byte
	// Timeout is how long the lock outlives a node that has died; 0 is 15 s.
	Timeout time.Duration
}

// A Lock is one grant of a lock, in a session of its own. It is safe for concurrent use.
type Lock struct {
	locks   *Locks
	key     string
	token   uint64
	session *Session[[]byte, []byte]

	ctx   context.Context // ends when the lock is no longer wanted, or may be lost
	end   context.CancelCauseFunc
	watch sync.Once
	over  chan struct{} // closed when "err" is set
	err   error         // why the lock was not held to the end
}

// Lock waits for the lock at key, which waiters get in the order in which they came. It is not reentrant.
// ctx limits only the waiting: the lock is held until Unlock, or until its session ends. Closing the node
// passes it on at once, so stop the work first. A waiter whose session ends, as in a long outage, asks
// again, at the end of the queue.
//
// If ctx ends while another holds the lock, the error is engine.ErrConflict, and wraps the error of ctx.
// After any error the request is withdrawn: at once, or after the timeout if the group cannot be reached.
func (ls *Locks) Lock(ctx context.Context, key string, o LockOptions) (l *Lock, err error) {
	command := kv.Lock(key, o.Value)
	lifeline.Contend(ctx, func() *lifeline.Failure {
		l, err = ls.lock(ctx, key, command, o)
		return failureOf(err)
	})
	return l, err
}

// TryLock is like Lock, but fails with engine.ErrConflict instead of waiting for a holder.
func (ls *Locks) TryLock(ctx context.Context, key string, o LockOptions) (*Lock, error) {
	return ls.lock(ctx, key, kv.TryLock(key, o.Value), o)
}

func (ls *Locks) lock(ctx context.Context, key string, command []byte, o LockOptions) (*Lock, error) {
	if err := kv.CheckCommand(command); err != nil {
		return nil, engine.ErrInvalid.Because("%s", err)
	}
	s, err := ls.g.OpenSession(ctx, SessionOptions{Timeout: cmp.Or(o.Timeout, 15*time.Second)})
	if err != nil {
		return nil, err
	}
	l := &Lock{locks: ls, key: key, session: s, over: make(chan struct{})}
	if l.token, err = l.acquire(ctx, command); err != nil {
		l.closeSession()
		return nil, err
	}
	l.ctx, l.end = context.WithCancelCause(context.Background())
	go l.hold()
	return l, nil
}

func (l *Lock) acquire(ctx context.Context, command []byte) (token uint64, _ error) {
	answer, err := l.session.s.propose(ctx, command)
	switch o, undecoded := kv.DecodeOutcome(answer); {
	case errors.Is(err, ErrGivenUp) && ctx.Err() != nil:
		return 0, fmt.Errorf("%w: %w", ctx.Err(), engine.ErrConflict.Because("lock %q is held, and the caller stopped waiting", l.key))
	case o.Conflict():
		return 0, engine.ErrConflict.Because("lock %q is held, with token %d", l.key, o.Revision)
	case err != nil:
		return 0, err
	case undecoded != nil:
		return 0, l.locks.notKV(undecoded)
	default:
		return o.Revision, l.session.Err()
	}
}

func (ls *Locks) notKV(undecoded error) error {
	return engine.ErrUnsupported.Because("group %q does not answer as the key-value machine does (%s): give it the machine NewKV", ls.g.g.name, undecoded)
}

// hold releases the lock when it is no longer wanted. It is a goroutine so that no caller's context can cut
// that short. A session that may be lost is left to time out, because work may still run under its lock.
func (l *Lock) hold() {
	defer close(l.over)
	select {
	case <-l.session.Done():
	case <-l.ctx.Done():
	}
	if l.err = l.checkSession(); l.err != nil {
		return
	}
	var answer []byte
	answer, l.err = l.session.s.propose(context.Background(), kv.DeleteIf(l.key, l.token)) // ends with the session
	if o, _ := kv.DecodeOutcome(answer); o.Conflict() {
		l.err = l.taken()
	}
	l.closeSession()
}

func (l *Lock) closeSession() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	_ = l.session.Close(ctx) // or it times out
}

func (l *Lock) taken() error {
	return engine.ErrConflict.Because("lock %q is lost: its key was deleted, or its session was ended", l.key)
}

// Token is the fencing token. It is higher than that of every earlier grant of this lock. Send it with
// whatever you do under the lock, to a receiver that refuses a lower token than it has seen.
func (l *Lock) Token() uint64 { return l.token }

// Context ends at Unlock, when the lock may be lost (see [Session.Done]), and soon after somebody has
// deleted its key. [context.Cause] says why.
func (l *Lock) Context() context.Context {
	_ = l.checkSession()
	l.watch.Do(func() { go l.watchKey() })
	return l.ctx
}

// checkSession ends the context if the session has ended, and then returns why.
func (l *Lock) checkSession() error {
	err := l.session.Err()
	if err != nil {
		err = fmt.Errorf("lock %q may be lost: %w", l.key, err)
		l.end(err)
	}
	return err
}

// watchKey ends the context when the key has changed.
func (l *Lock) watchKey() {
	if lifeline.Guard(l.ctx, func(ctx context.Context) bool {
		for h, err := range l.locks.Observe(ctx, l.key) {
			if err == nil && h.Token != l.token {
				return true
			}
		}
		return false
	}) {
		l.end(l.taken())
	}
}

// Unlock releases the lock. An error says that it may not have been held to the end: engine.ErrConflict if its
// key was deleted, or [Session.Err]. If ctx ends first, the release goes on in the background. Unlock may be repeated.
func (l *Lock) Unlock(ctx context.Context) error {
	l.end(nil)
	select {
	case <-l.over:
		return l.err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ctx.Err(), engine.ErrMaybe.Because("the group has not yet confirmed the release of lock %q", l.key))
	}
}

// A Holder has a lock, and so leads its election. The zero value says that nobody does.
type Holder struct {
	// Value is its LockOptions.Value, and Token its fencing token.
	Value []byte
	Token uint64
}

// Holder reads who has a lock.
func (ls *Locks) Holder(ctx context.Context, key string) (Holder, error) {
	answer, err := ls.g.g.query(ctx, kv.GetQuery(key))
	if err != nil {
		return Holder{}, err
	}
	item, _, err := kv.DecodeItem(answer)
	if err != nil {
		return Holder{}, ls.notKV(err)
	}
	return Holder{item.Value, item.Revision}, nil
}

// Observe yields who has a lock, now and after each change. It may skip a holder that has gone again. When
// ctx ends, or when a retry cannot help, it yields an error and ends.
func (ls *Locks) Observe(ctx context.Context, key string) iter.Seq2[Holder, error] {
	return func(yield func(Holder, error) bool) {
		h, err := ls.Holder(ctx, key)
		for yield(h, err) && err == nil {
			h, err = ls.awaitOther(ctx, key, h.Token)
		}
	}
}

// awaitOther returns the holder as soon as its token is not the given one.
func (ls *Locks) awaitOther(ctx context.Context, key string, token uint64) (Holder, error) {
	for {
		before, err := ls.g.EventPosition(ctx)
		if err != nil {
			return Holder{}, err
		}
		if h, err := ls.Holder(ctx, key); err != nil || h.Token != token {
			return h, err
		}
		for _, err = range ls.g.Events(ctx, key, EventOptions{After: before}) {
			break
		}
		if err != nil && !errors.Is(err, engine.ErrCompacted) && !errors.Is(err, engine.ErrOtherHistory) {
			return Holder{}, err
		}
	}
}
