package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/protocol/lifeline"
	"github.com/diarchy/diarchy/internal/testkit/desk"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func timed(t *testing.T, g *client.Group, timeout time.Duration) *client.Session {
	t.Helper()
	s, err := g.OpenSession(client.SessionOptions{Timeout: timeout})
	if err == nil {
		err = s.Register(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestCallsAndSessionsOutliveLeaders_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, d *desks) {
		_, g := d.client()
		s := timed(t, g, 10*time.Second)
		first := d.wait(t.Context(), s)
		d.awaitWaiting(1)
		second := d.wait(t.Context(), g)
		d.awaitWaiting(2)
		heal := d.isolate(d.leader().Info.Name)
		time.Sleep(40 * time.Second) // several timeouts, and longer than one request waits
		heal()
		d.do(g, "")
		leader := d.leader()
		d.Stop(leader)
		answering := d.do(g, "answer yes")
		if o := <-first; o.err != nil || string(o.Value) != `"yes"` || o.Token != answering.Token {
			t.Errorf("the answer: %+v, expected in state %v", o, answering.Token)
		}
		d.start(leader.Info.Name)
		d.do(g, "refuse no")
		if o := <-second; !errors.Is(o.err, client.ErrRefused) || o.err.Error() != "no" {
			t.Errorf("the refusal: %+v", o)
		}
		if err := s.Err(); err != nil || d.state().Ended != 0 {
			t.Errorf("the session has ended: %v", err)
		}
	})
}

// There are many more calls than a session's window holds.
func TestManyWaitingCallsBlockNobody_extended(t *testing.T) {
	atDesks(t, "vsr", func(t *testing.T, d *desks) {
		_, g := d.client()
		s := timed(t, g, time.Minute)
		calls := make([]<-chan outcome, 10_000)
		if race.Enabled {
			calls = calls[:1000]
		}
		for i := range calls {
			calls[i] = d.wait(t.Context(), s)
		}
		d.awaitWaiting(len(calls))
		d.do(s, "all")
		for _, c := range calls {
			if o := <-c; o.err != nil || string(o.Value) != `"done"` {
				t.Fatalf("%+v", o)
			}
		}
	})
}

func TestAnImpatientCallIsGivenUpAtOnce(t *testing.T) {
	atDesks(t, "vsr", func(t *testing.T, d *desks) {
		_, g := d.client()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if o := <-d.wait(lifeline.Impatient(ctx), g); !errors.Is(o.err, client.ErrGivenUp) || ctx.Err() != nil {
			t.Errorf("%+v; the context: %v", o, ctx.Err())
		}
		d.awaitWaiting(0)
	})
}

func TestACallEndsWithItsContext(t *testing.T) {
	onBothEngines(t, func(t *testing.T, d *desks) {
		_, g := d.client()
		o := <-d.wait(within(t, 5*time.Second), g)
		if !errors.Is(o.err, client.ErrGivenUp) || !errors.Is(o.err, context.DeadlineExceeded) || client.HappenedOf(o.err) != client.Yes {
			t.Errorf("given up: %v", o.err)
		}
		if s := d.state(); s.Waiting.Len() != 0 {
			t.Error("the machine still has the call")
		}

		call := d.wait(within(t, 5*time.Second), g)
		d.awaitWaiting(1)
		time.Sleep(time.Second) // for the receipt
		heal := d.Cut([]string{"client"}, deskNodes)
		if o := <-call; !errors.Is(o.err, client.ErrResultGone) || !errors.Is(o.err, context.DeadlineExceeded) {
			t.Errorf("cut off: %v", o.err)
		}
		heal()
		d.awaitWaiting(0)
	})
}

func TestACallWithoutAReceiptDoesNotStay(t *testing.T) {
	atDesks(t, "raft", func(t *testing.T, d *desks) {
		_, g := d.client()
		s := timed(t, g, time.Minute)
		d.do(s, "")
		for _, name := range deskNodes {
			d.SetRoundTrip("client", name, 200*time.Millisecond)
		}
		if o := <-d.wait(within(t, 150*time.Millisecond), s); client.HappenedOf(o.err) != client.Maybe {
			t.Fatalf("%+v", o)
		}
		d.awaitWaiting(1)
		d.awaitWaiting(0)
		if d.do(s, ""); s.Err() != nil {
			t.Error(s.Err())
		}
	})
}

func TestASessionEndsFirstAtItsClient(t *testing.T) {
	onBothEngines(t, func(t *testing.T, d *desks) {
		_, g := d.client()
		s := timed(t, g, 6*time.Second)
		call := d.wait(t.Context(), s)
		d.awaitWaiting(1)
		time.Sleep(15 * time.Second)
		heal := d.Cut([]string{"client"}, deskNodes)
		defer heal()
		_, err := s.Propose(t.Context(), desk.Command(""))
		if !errors.Is(err, client.ErrSessionExpired) || !errors.Is(s.Err(), client.ErrSessionExpired) || !errors.Is((<-call).err, client.ErrSessionExpired) {
			t.Errorf("%v; the session: %v", err, s.Err())
		}
		if d.state().Ended != 0 {
			t.Error("the group has ended the session before its client knew")
		}
		eventually.True(t, "the machine is told", func() bool { return d.state().Ended == 1 })
		if _, err := s.Propose(t.Context(), nil); !errors.Is(err, client.ErrSessionExpired) || client.HappenedOf(err) != client.No {
			t.Errorf("afterwards: %v", err)
		}
	})
}

func TestCloseEndsSessionsAndCalls(t *testing.T) {
	atDesks(t, "vsr", func(t *testing.T, d *desks) {
		c, g := d.client()
		s := timed(t, g, time.Hour)
		plain, err := g.OpenSession(client.SessionOptions{})
		if err != nil {
			t.Fatal(err)
		}
		calls := []<-chan outcome{d.wait(t.Context(), g), d.wait(t.Context(), s), d.wait(t.Context(), plain)}
		d.awaitWaiting(3)
		time.Sleep(time.Second) // for the receipts
		_ = c.Close()
		for _, call := range calls {
			if o := <-call; !errors.Is(o.err, client.ErrClosed) || client.HappenedOf(o.err) != client.Yes {
				t.Errorf("%+v", o)
			}
		}
		if state := d.state(); state.Ended != 3 || !errors.Is(s.Err(), client.ErrClosed) {
			t.Errorf("%+v, %v", state, s.Err())
		}
	})
}

func TestTimeoutOfASessionIsTooShort(t *testing.T) {
	c, err := client.New(client.Config{Addresses: []string{"127.0.0.1:1"}}) // nothing is sent
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Group("g").OpenSession(client.SessionOptions{Timeout: time.Millisecond}); !errors.Is(err, client.ErrInvalid) {
		t.Error(err)
	}
}
