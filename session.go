package diarchy

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/lifeline"
	"github.com/diarchy/diarchy/internal/protocol/owners"
	"github.com/diarchy/diarchy/internal/protocol/pacing"
	"github.com/diarchy/diarchy/internal/protocol/window"
)

// group is shared by all handles on one group. Its session makes it safe to send a
// command again.
type group struct {
	n      *Node
	name   string
	window int // the maximum number of commands in flight

	turn    chan struct{} // a lock with a timeout: held while a session is opened
	mu      sync.Mutex
	session *session // nil before the first command
}

type session struct {
	g       *group
	id      service.SessionID
	timeout time.Duration
	window  *window.Window
	line    *lifeline.Line
}

func newGroup(n *Node, info service.GroupInfo) *group {
	return &group{n: n, name: info.Name, window: info.Limits.WithDefaults().SessionWindow, turn: make(chan struct{}, 1)}
}

// sessionsMax is the number of sessions in which a command is tried before it fails with
// ErrBusy. That many sessions in a row expire only if the group evicts them as soon as they
// are opened.
const sessionsMax = 3

func (g *group) propose(ctx context.Context, command []byte) ([]byte, error) {
	r, err := g.submit(ctx, service.Command{Data: command})
	return r.Value, err
}

// submit executes a command in the group's own session. The receipt has the result, even if that was deferred.
func (g *group) submit(ctx context.Context, c service.Command) (service.Receipt, error) {
	if err := g.n.enter(); err != nil {
		return service.Receipt{}, err
	}
	defer g.n.calls.Done()
	inDoubt := false // a try in an earlier session may have executed the command
	fail := func(err error) (service.Receipt, error) {
		if inDoubt {
			err = verdict(ctx, engine.AsError(err), true)
		}
		return service.Receipt{}, err
	}
	for range sessionsMax {
		s, err := g.open(ctx)
		if err != nil {
			return fail(err)
		}
		r, sentBefore, err := s.send(ctx, c)
		if errors.Is(err, engine.ErrSessionExpired) {
			g.drop(s)
			if !sentBefore || c.Key.Name != "" { // a new session cannot execute the command a second time
				inDoubt = inDoubt || sentBefore
				continue
			}
		}
		if err != nil {
			return fail(err)
		}
		r.Value, err = s.answer(ctx, r)
		return r, err
	}
	return fail(engine.ErrBusy.Because("group %q: it has too many clients, and evicts sessions as soon as they are opened: raise Limits.Sessions", g.name))
}

// send executes one command in a session. sentBefore is true if a try before the last one may
// have executed the command.
func (s *session) send(ctx context.Context, c service.Command) (r service.Receipt, sentBefore bool, err error) {
	g := s.g
	seq, _, err := s.window.Enter(ctx, g.n.retrying.Done())
	if errors.Is(err, window.ErrClosed) {
		return r, false, g.n.closed()
	}
	if err != nil {
		return r, false, fmt.Errorf("group %q: %w: %w", g.name, err, engine.ErrDeadline.Because("%d commands are in flight, and this one was not sent", g.window))
	}
	c.Session = service.Session{ID: s.id, Seq: seq, Owner: owners.Program}
	r, sentBefore, err = s.execute(ctx, c)
	if errors.Is(err, engine.ErrSessionExpired) {
		s.line.End(failureOf(err))
	}
	if err != nil && s.timeout != 0 && engine.HappenedOf(err) != engine.No {
		s.recall(c)
	} else {
		s.window.Leave(seq)
	}
	return r, sentBefore, err
}

// execute sends a command that is in the window, with retries.
func (s *session) execute(ctx context.Context, c service.Command) (r service.Receipt, sentBefore bool, err error) {
	g := s.g
	sentBefore, err = g.n.persist(ctx, true, func() (err error) {
		c.Session.AckedBelow = s.window.AckedBelow() // a full window has room once it hears of the earlier commands
		r, err = g.n.Framework().Propose(ctx, g.name, c)
		return err
	})
	return r, sentBefore, err
}

func (g *group) query(ctx context.Context, query []byte) ([]byte, error) {
	if err := g.n.enter(); err != nil {
		return nil, err
	}
	defer g.n.calls.Done()
	var a service.Answer
	_, err := g.n.persist(ctx, false, func() (err error) {
		a, err = g.n.Framework().Query(ctx, g.name, service.ReadQuery{Data: query})
		return err
	})
	return a.Value, err
}

func (g *group) current() *session {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.session
}

// open returns the session. The first caller registers it with the group.
func (g *group) open(ctx context.Context) (*session, error) {
	if s := g.current(); s != nil {
		return s, nil
	}
	select {
	case g.turn <- struct{}{}:
		defer func() { <-g.turn }()
	case <-ctx.Done():
		return nil, fmt.Errorf("group %q: %w: %w", g.name, ctx.Err(), engine.ErrDeadline)
	}
	if s := g.current(); s != nil {
		return s, nil
	}
	s, err := g.newSession(ctx, 0)
	if err != nil {
		return nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.session = s
	return s, nil
}

// newSession registers a session with the group, and keeps it alive if it has a timeout.
func (g *group) newSession(ctx context.Context, timeout time.Duration) (*session, error) {
	s := &session{g: g, timeout: timeout, window: window.New(g.window)}
	s.line = g.n.lines.New(s)
	_, _ = rand.Read(s.id[:]) // never fails
	sent := time.Now()
	_, err := g.n.persist(ctx, false, func() error {
		return g.n.Framework().OpenSession(ctx, g.name, s.id, service.SessionOptions{Owner: owners.Program, Timeout: timeout})
	})
	if err == nil && timeout != 0 {
		err = errorOf(s.line.Keep(ctx, timeout, sent), engine.No)
	}
	return s, err
}

func (g *group) drop(s *session) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.session == s {
		g.session = nil
	}
}

const (
	pauseMin = 5 * time.Millisecond
	pauseMax = 500 * time.Millisecond
	// shortageWithin is how long a call waits for a shortage to pass, unless it is in doubt.
	shortageWithin = 2 * time.Second
	// goodbyeWithin bounds closeSessions: when a whole cluster stops, the last nodes have
	// no quorum and cannot close their sessions. That does no harm: a session that stays
	// open is evicted when the group needs its place.
	goodbyeWithin = 500 * time.Millisecond
)

// persist retries a call as long as the table of errors permits it, until ctx or the node
// ends. For a call that executes a command, inDoubt tells whether a try before the last one
// may have executed it.
func (n *Node) persist(ctx context.Context, executes bool, call func() error) (inDoubt bool, err error) {
	var short time.Duration // the pauses after ErrNoRoom and ErrTooManyKeys
	began := time.Now()
	deadline, _ := ctx.Deadline()
	backoff := notify.Backoff{Min: pauseMin, Max: pauseMax}
	for {
		err := call()
		if err == nil {
			return inDoubt, nil
		}
		e := *engine.AsError(err)
		if !executes {
			e.Happened = engine.No
		}
		pause, worthwhile := pacing.Jitter(backoff.Next()), true
		if e.RetryAfter > 0 {
			pause, worthwhile = pacing.AfterRejection(e.RetryAfter, began, deadline)
		}
		if (e.Code == engine.CodeNoRoom || e.Code == engine.CodeTooManyKeys) && !inDoubt {
			short += pause
		}
		if isFinal(e.Code) || !worthwhile || short > shortageWithin || !notify.SleepWhile(ctx, n.retrying, pause) {
			if !executes && !isFinal(e.Code) && ctx.Err() == nil && n.closing.Err() != nil { // untilClosing ends ctx a moment later
				return false, fmt.Errorf("%w: %w", n.closed(), &e)
			}
			return inDoubt, verdict(ctx, &e, inDoubt)
		}
		inDoubt = inDoubt || e.Happened == engine.Maybe
	}
}

// verdict returns the last error. If an earlier try may have executed the command, the error
// says so.
func verdict(ctx context.Context, e *engine.Error, inDoubt bool) error {
	if inDoubt && e.Happened == engine.No {
		e = e.Because("%s (an earlier attempt may have taken effect)", e.Message)
		e.Happened = engine.Maybe
	}
	if cause := context.Cause(ctx); cause != nil {
		return fmt.Errorf("%w: %w", cause, e)
	}
	return e
}

// closeSessions closes the given sessions and those of Group.Propose, so that the groups can free them.
func (n *Node) closeSessions(ctx context.Context, sessions []lifeline.Remote) {
	ctx, cancel := context.WithTimeout(ctx, goodbyeWithin)
	defer cancel()
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, g := range n.groups {
		if s := g.current(); s != nil && !slices.Contains(sessions, lifeline.Remote(s)) {
			sessions = append(sessions, s)
		}
	}
	var told sync.WaitGroup
	for _, s := range sessions {
		told.Go(func() { _ = s.Remove(ctx) })
	}
	told.Wait()
}

const (
	codeRefused   engine.Code = "refused"
	codeOverQuota engine.Code = "over_quota"
	codeSkipped   engine.Code = "skipped"
	codeGivenUp   engine.Code = "given_up"
)

// isFinal reports whether an error goes to the caller without a retry. A test keeps it equal to
// the table in client/clientpb. Importing that table would link the client protocol and its
// library into every program that embeds a node.
func isFinal(code engine.Code) bool {
	switch code {
	case codeRefused, codeOverQuota, codeSkipped, codeGivenUp, engine.CodeDeadline, engine.CodeTooLarge, engine.CodeInvalid, engine.CodeUnsupported, engine.CodeDenied, engine.CodeConflict,
		engine.CodeNoSuchGroup, engine.CodeGroupExists, engine.CodeNoSuchNode, engine.CodeGroupDown, engine.CodeHalted,
		engine.CodeSessionExpired, engine.CodeResultGone, engine.CodeCompacted, engine.CodeOtherHistory, engine.CodeKeyReused, engine.CodeWaiting,
		engine.CodeNoSuchConsumer, engine.CodeConsumerReplaced, engine.CodeConsumerRewound,
		engine.CodeMembershipChanged, engine.CodeChangeInProgress, engine.CodeWouldLoseQuorum, engine.CodeNotCaughtUp, engine.CodeNotUpgraded:
		return true
	}
	return false
}
