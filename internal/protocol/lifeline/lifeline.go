// Package lifeline does what a session needs between its commands: it keeps the session alive, waits for
// the answers that come later, and tells when the session has ended. Package client does that over the
// network and the root package inside a node, each with its own [Remote].
package lifeline

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Remote reaches a session's group. Its methods retry as the table of errors says, until ctx ends.
type Remote interface {
	// KeepAlive may run beside earlier attempts that have no answer yet, and should then ask another node.
	KeepAlive(ctx context.Context, earlier int) *Failure
	// Await returns the calls that have ended. It may return none after a while.
	Await(ctx context.Context, history [16]byte, numbers []uint64) ([]End, *Failure)
	GiveUp(ctx context.Context, c Call) (End, *Failure)
	// Remove removes the session from its group.
	Remove(ctx context.Context) error
}

// A Failure is an error of docs/reference/errors.md. Each user of this package converts it to its own type.
type Failure struct {
	Code, Message string
	// Cause is the context's error, if that has ended a call.
	Cause error
}

func (f *Failure) Error() string { return f.Message }

// The codes that this package makes or looks at.
const (
	codeExpired      = "session_expired"
	codeResultGone   = "result_gone"
	codeGivenUp      = "given_up"
	codeDeadline     = "deadline"
	codeOtherHistory = "other_history"
)

// ErrClosed ends a session that its user has closed.
var ErrClosed = &Failure{Code: codeExpired, Message: "the session has been closed"}

// A Set has the lines of one client that must be ended with it. The zero value is empty.
type Set struct {
	running sync.WaitGroup // Add is called only under mu, and not after End

	mu    sync.Mutex
	lines map[*Line]struct{}
	ended *Failure
}

// End ends the lines that are in the set, or join it later. It returns their sessions, for the caller
// to remove.
func (s *Set) End(why *Failure) []Remote {
	s.mu.Lock()
	defer s.mu.Unlock()
	var sessions []Remote
	for l := range s.lines {
		l.end(why)
		sessions = append(sessions, l.remote)
	}
	s.lines, s.ended = nil, why
	return sessions
}

// Wait waits, after End, for the goroutines of all lines.
func (s *Set) Wait() { s.running.Wait() }

// A Line belongs to one session. It is safe for concurrent use. It joins its Set only when it is first
// needed, so a session that never waits and has no timeout can be left to the garbage collector.
type Line struct {
	set    *Set
	remote Remote
	ctx    context.Context // ends with the session; the cause is a *Failure
	end    context.CancelCauseFunc
	giving chan struct{}         // has an element for each request that gives a call up
	lease  atomic.Pointer[lease] // nil unless the session is kept alive

	// These are under set.mu.
	running   int // its goroutines
	isRetired bool

	mu        sync.Mutex
	waiting   int // the calls in all polls
	polls     map[*poll]struct{}
	gathering *poll // has not sent its first request yet; may be nil
}

// New returns the line of a session.
func (s *Set) New(r Remote) *Line {
	l := &Line{set: s, remote: r, giving: make(chan struct{}, givingMax), polls: map[*poll]struct{}{}}
	l.ctx, l.end = context.WithCancelCause(context.Background())
	return l
}

// End ends the keep-alives and the waiting. Only the first reason is kept.
func (l *Line) End(why *Failure) {
	l.set.mu.Lock()
	defer l.set.mu.Unlock()
	l.end(why)
	delete(l.set.lines, l)
}

// Done is closed when the session has ended.
func (l *Line) Done() <-chan struct{} {
	l.checkClock()
	l.join(nil)
	return l.ctx.Done()
}

// Ended returns why the session has ended, or nil. Like Done, it is right even if this process has just
// been paused, and its timers have yet to fire.
func (l *Line) Ended() *Failure {
	l.checkClock()
	why, _ := errors.AsType[*Failure](context.Cause(l.ctx))
	return why
}

// Bind returns a context that also ends with the session.
func (l *Line) Bind(ctx context.Context) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancel(ctx)
	unhook := context.AfterFunc(l.ctx, cancel)
	return ctx, func() { unhook(); cancel() }
}

// join puts the line into its set, and starts f in a goroutine unless it is nil. If the line has ended,
// it does neither, and returns false.
func (l *Line) join(f func()) bool {
	s := l.set
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended != nil {
		l.end(s.ended)
	}
	if l.ctx.Err() != nil {
		return false
	}
	if s.lines == nil {
		s.lines = map[*Line]struct{}{}
	}
	s.lines[l] = struct{}{}
	if f != nil {
		l.running++
		s.running.Go(func() {
			f()
			s.mu.Lock()
			defer s.mu.Unlock()
			l.running--
			l.leaveIfIdleLocked()
		})
	}
	return true
}

// Retire is for a session that gets no new commands. Its line stays in the set only while it has calls.
func (l *Line) Retire() {
	l.set.mu.Lock()
	defer l.set.mu.Unlock()
	l.isRetired = true
	l.leaveIfIdleLocked()
}

func (l *Line) leaveIfIdleLocked() {
	if l.isRetired && l.running == 0 {
		delete(l.set.lines, l)
	}
}

// persist repeats a request after the errors that a session outlasts.
func persist(ctx context.Context, request func() *Failure) *Failure {
	for {
		if f := request(); f == nil || !isOutlasted(f) || !notify.Sleep(ctx, persistPause) {
			return f
		}
	}
}

// isOutlasted reports whether an error ends an ordinary call, but not a session.
func isOutlasted(f *Failure) bool {
	return f.Code == codeDeadline || f.Code == "machine_halted" || f.Code == "group_down" || f.Code == "no_room" || f.Code == "too_many_keys"
}

// persistPause is the time between two attempts.
const persistPause = 500 * time.Millisecond
