package embedding

import (
	"context"
	"errors"
	"iter"
	"testing"
	"time"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/desk"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func TestEventsCallsAndSessions(t *testing.T) {
	for _, name := range []string{"raft", "vsr"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := config(t.TempDir(), "n1", 1)
			c.Machines = map[string]fsm.Factory{"desk": desk.New}
			n := open(t, c)
			g, err := diarchy.OpenGroup[string, string](within(t), n, diarchy.GroupSpec{Name: "desk", Engine: name})
			if err != nil {
				t.Fatal(err)
			}
			d := deskGroup{g, t}
			d.tryCalls()
			next, stop := d.tryEvents()
			defer stop()

			s := d.session()
			call := d.wait(within(t), s.Propose)
			if err := n.Close(); err != nil {
				t.Error(err)
			}
			_, err, _ = next()
			for what, err := range map[string]error{"the call": <-call, "the session": s.Err(), "the events": err} {
				if !errors.Is(err, engine.ErrStopped) {
					t.Errorf("after Close, %s: %v", what, err)
				}
			}
		})
	}
}

type deskGroup struct {
	*diarchy.Group[string, string]
	t *testing.T
}

func (d deskGroup) do(command string) {
	d.t.Helper()
	if _, err := d.Propose(within(d.t), command); err != nil {
		d.t.Fatal(err)
	}
}

func (d deskGroup) session() (s *diarchy.Session[string, string]) {
	eventually.NoError(d.t, "a session with a timeout", func() (err error) {
		s, err = d.OpenSession(within(d.t), diarchy.SessionOptions{Timeout: time.Hour})
		return err
	})
	return s
}

func (d deskGroup) awaitWaiting(n int) {
	d.t.Helper()
	eventually.True(d.t, "the number of waiting calls", func() bool {
		var s desk.State
		return d.Query(within(d.t), "", &s) == nil && s.Waiting.Len() == n
	})
}

// wait makes a call, whose answer must be "job".
func (d deskGroup) wait(ctx context.Context, propose func(context.Context, string) (string, error)) <-chan error {
	done := make(chan error, 1)
	go func() {
		answer, err := propose(ctx, "wait")
		if err == nil && answer != "job" {
			err = errors.New("the answer is " + answer)
		}
		done <- err
	}()
	d.awaitWaiting(1)
	return done
}

func (d deskGroup) tryCalls() {
	t, s := d.t, d.session()
	call := d.wait(within(t), d.Propose)
	d.do("answer job")
	if err := <-call; err != nil {
		t.Error(err)
	}

	ctx, cancel := context.WithCancel(within(t))
	call = d.wait(ctx, s.Propose)
	cancel()
	// On a busy computer, the receipt or the group's confirmation may come too late for ErrGivenUp.
	if err := <-call; !errors.Is(err, context.Canceled) || engine.HappenedOf(err) == engine.No {
		t.Errorf("given up: %v", err)
	}
	d.awaitWaiting(0)

	call = d.wait(within(t), s.Propose)
	if err := s.Close(within(t)); err != nil {
		t.Error(err)
	}
	if err := <-call; !errors.Is(err, engine.ErrSessionExpired) || !errors.Is(s.Err(), engine.ErrSessionExpired) {
		t.Errorf("closed: %v; the session: %v", err, s.Err())
	}
	d.awaitWaiting(0)
}

func (d deskGroup) tryEvents() (next func() (diarchy.Event, error, bool), stop func()) {
	t := d.t
	d.do("emit a/0 early")
	start, err := d.EventPosition(within(t))
	if err != nil {
		t.Fatal(err)
	}
	d.do("emit b other")
	d.do("emit a/1 one")
	next, stop = iter.Pull2(d.Events(within(t), "a/", diarchy.EventOptions{Prefix: true, After: start}))
	var text string
	if e, err, _ := next(); err != nil || e.Decode(&text) != nil || e.Topic != "a/1" || text != "one" {
		t.Errorf("%+v, %v", e, err)
	}
	return next, stop
}
