package client_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/server"
)

// Within a session a command is executed once and its result is returned, even if
// answers are lost.
func TestLostAnswersInASession(t *testing.T) {
	c := start(t, 3, nil)
	g := c.group(nil)
	ctx := within(t, 20*time.Second)
	s, err := g.OpenSession(client.SessionOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for i, propose := range []func(context.Context, []byte) (client.Result, error){g.Propose, s.Propose} {
		command := kv.Add(fmt.Sprint("n", i), 1)
		c.LoseAnswers(1)
		res, err := propose(ctx, command)
		if err != nil || !res.Duplicate {
			t.Fatalf("%+v, %v", res, err)
		}
		if n := c.Executed(command); n != 1 {
			t.Errorf("executed %d times", n)
		}
	}
	if err := s.Close(ctx); err != nil {
		t.Error(err)
	}
	if _, err := s.Propose(ctx, kv.Add("n", 1)); !errors.Is(err, client.ErrSessionExpired) {
		t.Errorf("a closed session gave %v", err)
	}
}

// Without a session a lost answer is reported and the command is not repeated.
func TestLostAnswersWithoutASession(t *testing.T) {
	c := start(t, 3, nil)
	g := c.group(nil)
	ctx := within(t, 20*time.Second)
	command := kv.Add("n", 1)
	c.LoseAnswers(1)
	_, err := g.ProposeWithoutSession(ctx, command)
	if !errors.Is(err, client.ErrOutcomeUnknown) || client.HappenedOf(err) != client.Maybe {
		t.Errorf("%v", err)
	}
	if n := c.Executed(command); n != 1 {
		t.Errorf("executed %d times", n)
	}
	// Attempts that certainly failed are retried even without a session.
	c.FailNext(engine.ErrBusy, engine.ErrNoQuorum, engine.ErrMachineDown)
	if _, err := g.ProposeWithoutSession(ctx, command); err != nil {
		t.Error(err)
	}
	if n := c.Executed(command); n != 2 {
		t.Errorf("executed %d times, want 2", n)
	}
}

// The session is evicted between two commands. A new session takes the second command,
// because that command was never sent before.
func TestEvictedSession(t *testing.T) {
	c := start(t, 1, nil)
	g := c.group(nil)
	ctx := within(t, 20*time.Second)
	for i := range 3 {
		command := kv.Add(fmt.Sprint(i), 1)
		if _, err := g.Propose(ctx, command); err != nil {
			t.Fatal(err)
		}
		if n := c.Executed(command); n != 1 {
			t.Errorf("executed %d times", n)
		}
		c.ExpireSessions()
	}
	// A session opened by the caller returns the error, and does not send the command again.
	s, err := g.OpenSession(client.SessionOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Propose(ctx, kv.Add("x", 1)); err != nil {
		t.Fatal(err)
	}
	c.ExpireSessions()
	if _, err := s.Propose(ctx, kv.Add("x", 1)); !errors.Is(err, client.ErrSessionExpired) {
		t.Errorf("%v", err)
	}
	if n := c.Executed(kv.Add("x", 1)); n != 1 {
		t.Errorf("executed %d times", n)
	}
}

// The session is evicted after an attempt whose answer was lost. Nobody can tell
// whether the command was executed, so the result must be Maybe.
func TestEvictedAfterALostAnswer(t *testing.T) {
	c := start(t, 1, nil)
	g := c.group(nil)
	ctx := within(t, 20*time.Second)
	if _, err := g.Propose(ctx, kv.Put("warm", nil, 0)); err != nil {
		t.Fatal(err)
	}
	command := kv.Add("n", 1)
	c.FailNext(engine.ErrMaybe, engine.ErrSessionExpired)
	_, err := g.Propose(ctx, command)
	if !errors.Is(err, client.ErrSessionExpired) || client.HappenedOf(err) != client.Maybe {
		t.Errorf("%v (happened %v)", err, client.HappenedOf(err))
	}
	if n := c.Executed(command); n != 0 {
		t.Errorf("executed %d times", n)
	}
}

// If the first attempt may have been executed, the outcome stays Maybe, even if the
// retry is refused.
func TestRefusedRetryAfterALostAnswer(t *testing.T) {
	c := start(t, 1, nil)
	g := c.group(nil)
	ctx := within(t, 20*time.Second)
	if _, err := g.Propose(ctx, kv.Put("warm", nil, 0)); err != nil {
		t.Fatal(err)
	}
	c.FailNext(engine.ErrMaybe, engine.ErrDenied)
	if _, err := g.Propose(ctx, kv.Put("k", nil, 0)); !errors.Is(err, client.ErrDenied) || client.HappenedOf(err) != client.Maybe {
		t.Errorf("%v (happened %v)", err, client.HappenedOf(err))
	}
	c.FailNext(engine.ErrDenied)
	if _, err := g.Propose(ctx, kv.Put("k", nil, 0)); !errors.Is(err, client.ErrDenied) || client.HappenedOf(err) != client.No {
		t.Errorf("%v (happened %v)", err, client.HappenedOf(err))
	}
}

func TestResultGone(t *testing.T) {
	c := start(t, 1, nil)
	g := c.group(nil)
	ctx := within(t, 20*time.Second)
	if _, err := g.Propose(ctx, kv.Put("warm", nil, 0)); err != nil {
		t.Fatal(err)
	}
	c.ForgetResults()
	c.LoseAnswers(1)
	_, err := g.Propose(ctx, kv.Put("k", nil, 0))
	var gone *client.ResultGoneError
	if !errors.As(err, &gone) || gone.Index != 2 || client.HappenedOf(err) != client.Yes {
		t.Errorf("%v", err)
	}
}

func TestOrderedSession(t *testing.T) {
	c := start(t, 1, nil)
	g := c.group(nil)
	ctx := within(t, 20*time.Second)
	s, err := g.OpenSession(client.SessionOptions{Ordered: true})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Propose(ctx, kv.Put("k", nil, 0)); err != nil {
		t.Fatal(err)
	}
	// An abandoned command leaves a gap in the order, so no later command can be
	// executed.
	c.FailNext(engine.ErrTooLarge)
	if _, err := s.Propose(ctx, kv.Put("k", nil, 0)); !errors.Is(err, client.ErrTooLarge) {
		t.Fatal(err)
	}
	if _, err := s.Propose(ctx, kv.Put("k", nil, 0)); !errors.Is(err, client.ErrSessionExpired) || client.HappenedOf(err) != client.No {
		t.Errorf("%v", err)
	}
	if err := s.Close(ctx); err != nil {
		t.Error(err)
	}
}

// Many callers, while leaders change, streams break and answers are lost: every command
// must be executed exactly once.
func TestExactlyOnceUnderFailures(t *testing.T) {
	c := start(t, 3, nil)
	g := c.group(func(cfg *client.Config) { cfg.SessionWindow, cfg.SessionsMax = 8, 3 })
	ctx := eventually.Context(t)
	const callers, each = 40, 50
	stop := make(chan struct{})
	var faults, work sync.WaitGroup
	faults.Go(func() {
		for i := 0; ; i++ {
			// Wait for some progress before the next fault, but not forever.
			before := c.Number()
			for pause := 0; pause < 10 && c.Number() < before+20; pause++ {
				select {
				case <-stop:
					return
				case <-time.After(200 * time.Microsecond):
				}
			}
			switch i % 5 {
			case 0, 1:
				c.Lead(i % 3)
			case 2:
				c.ports[i%3].relay.cut()
			case 3:
				c.LoseAnswers(5)
			case 4:
				c.Lead(-1)
			}
		}
	})
	for n := range callers {
		work.Go(func() {
			for i := range each {
				command := kv.Put(fmt.Sprintf("%d/%d", n, i), nil, 0)
				if _, err := g.Propose(ctx, command); err != nil {
					t.Errorf("caller %d: %v", n, err)
					return
				}
				if k := c.Executed(command); k != 1 {
					t.Errorf(mark.Unsafe+"command %d/%d: acknowledged and executed %d times", n, i, k)
				}
			}
		})
	}
	work.Wait()
	close(stop)
	faults.Wait()
	c.Lead(0)
	c.LoseAnswers(0)
	if n := c.Number(); n > callers*each {
		t.Errorf(mark.Unsafe+"%d commands were executed, want %d", n, callers*each)
	} else if n < callers*each {
		t.Errorf("%d commands were executed, want %d", n, callers*each)
	}
	if n := c.Sessions(); n < 1 || n > 3 {
		t.Errorf("%d sessions are open, want 1 to 3", n)
	}
}

// Close removes the client's sessions from the group.
func TestCloseEndsSessions(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		cl := c.client(nil)
		if _, err := cl.Group("orders").Propose(within(t, 20*time.Second), kv.Put("k", nil, 0)); err != nil {
			t.Fatal(err)
		}
		if n := c.Sessions(); n != 1 {
			t.Errorf("%d sessions", n)
		}
		if err := cl.Close(); err != nil {
			t.Fatal(err)
		}
		if n := c.Sessions(); n != 0 {
			t.Errorf("%d sessions are left", n)
		}
	})
}

// narrow is a group whose sessions have room for one command. It holds back the first command of
// a session.
type narrow struct {
	service.Service
	held    chan func() // executes the first command
	refused atomic.Bool
}

func (n *narrow) ProposeAsync(ctx context.Context, group string, cs []service.Command, done func(int, service.Receipt, error)) {
	for i, c := range cs {
		execute := func() {
			r, err := n.Propose(ctx, group, c)
			done(i, r, err)
		}
		switch {
		case c.Session.Seq > c.Session.AckedBelow:
			n.refused.Store(true)
			done(i, service.Receipt{}, engine.ErrWindow)
		case c.Session.Seq == 1:
			n.held <- sync.OnceFunc(execute)
		default:
			execute()
		}
	}
}

// The group's window is smaller than the client's, so a second command must wait for the first.
func TestCommandThatWaitsForAnEarlierOne(t *testing.T) {
	for _, c := range []struct {
		name               string
		ordered, abandoned bool
		want               error
	}{
		{"the first is executed", false, false, nil},
		{"the first is abandoned", false, true, nil},
		{"the first is executed in order", true, false, nil},
		{"the first is abandoned in order", true, true, client.ErrSessionExpired},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := &narrow{held: make(chan func(), 1)}
			g := start(t, 1, func(cfg *server.Config) { n.Service, cfg.Service = cfg.Service, n }).group(nil)
			s, err := g.OpenSession(client.SessionOptions{Ordered: c.ordered})
			if err != nil {
				t.Fatal(err)
			}
			ctx, abandon := context.WithCancel(t.Context())
			defer abandon()
			first, second := make(chan error, 1), make(chan error, 1)
			propose := func(ctx context.Context, result chan error) {
				_, err := s.Propose(ctx, kv.Put("k", nil, 0))
				result <- err
			}
			go propose(ctx, first)
			eventually.True(t, "the first command has arrived", func() bool { return len(n.held) > 0 })
			execute := <-n.held
			defer execute()
			go propose(within(t, 20*time.Second), second)
			eventually.True(t, "the second command is refused", n.refused.Load)
			if c.abandoned {
				abandon()
			} else {
				execute()
			}
			<-first
			if err := <-second; !errors.Is(err, c.want) {
				t.Errorf("the second command: %v, want %v", err, c.want)
			}
		})
	}
}

// A call ends with a rejection whose pause does not fit into its time. That does not remove the doubt about an earlier attempt.
func TestRejectionByAnOverloadedGroup(t *testing.T) {
	c := start(t, 1, nil)
	g, ctx := c.group(nil), within(t, time.Minute)
	if _, err := g.Propose(ctx, kv.Add("n", 1)); err != nil {
		t.Fatal(err)
	}
	busy := func(pause time.Duration) error { return &engine.Error{Code: engine.CodeBusy, RetryAfter: pause} }
	for want, first := range map[client.Happened]error{client.No: busy(time.Millisecond), client.Maybe: engine.ErrMaybe} {
		c.FailNext(first, busy(time.Hour))
		_, err := g.Propose(ctx, kv.Add("n", 1))
		if e, ok := errors.AsType[*client.Error](err); !ok || e.RetryAfter != time.Hour || ctx.Err() != nil {
			t.Fatalf("after %v: %v", first, err)
		}
		if got := client.HappenedOf(err); got != want {
			t.Errorf(mark.Unsafe+"after %v, happened is %s", first, got)
		}
	}
}
