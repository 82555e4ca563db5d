package client_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
)

func TestEventsGoOnWhenNodesFail_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, d *desks) {
		_, g := d.client()
		start, err := g.EventPosition(t.Context(), "job/")
		if err != nil {
			t.Fatal(err)
		}
		next, stop := iter.Pull2(g.Events(t.Context(), "job/", client.EventOptions{Prefix: true, After: start}))
		defer stop()
		sent, got := 0, 0
		round := func() {
			for range 5 {
				d.do(g, "emit other x")
				d.do(g, fmt.Sprintf("emit job/%d %d", sent, sent))
				sent++
			}
			for ; got < sent-2; got++ { // some are on their way when the next node fails
				if e, err, _ := next(); err != nil || e.Topic != fmt.Sprint("job/", got) || string(e.Data) != fmt.Sprintf(`"%d"`, got) {
					t.Fatalf("event %d: %+v, %v", got, e, err)
				}
			}
		}
		for _, name := range deskNodes {
			round()
			heal := d.isolate(name)
			round()
			heal()
		}
		time.Sleep(time.Minute) // idleness must not end it
		leader := d.leader()
		d.Stop(leader)
		round()
		d.start(leader.Info.Name)
		round()
	})
}

func TestWhereEventsBeginAndEnd(t *testing.T) {
	atDesks(t, "vsr", func(t *testing.T, d *desks) {
		c, g := d.client()
		first := func(ctx context.Context, o client.EventOptions) (client.TopicEvent, error) {
			next, stop := iter.Pull2(g.Events(ctx, "a", o))
			defer stop()
			e, err, _ := next()
			return e, err
		}
		one := d.do(g, "emit a 1")
		d.do(g, "emit ab other")
		d.do(g, "emit a 2")
		d.do(g, "emit a 3")
		two, err := first(t.Context(), client.EventOptions{AfterCommand: one.Token})
		if err != nil || string(two.Data) != `"2"` {
			t.Fatalf("after a command: %+v, %v", two, err)
		}
		three, err := first(t.Context(), client.EventOptions{After: two.Position})
		if err != nil || string(three.Data) != `"3"` {
			t.Fatalf("after an event: %+v, %v", three, err)
		}
		if e, err := first(t.Context(), client.EventOptions{After: three.Position, Progress: true}); err != nil || !e.Progress || e.Position == "" {
			t.Errorf("progress: %+v, %v", e, err)
		}
		for o, want := range map[client.EventOptions]error{
			{After: "nonsense"}: client.ErrInvalid,
			{After: "\xff"}:     client.ErrInvalid,
			{After: two.Position, AfterCommand: one.Token}:                client.ErrInvalid,
			{AfterCommand: client.Token{History: [16]byte{1}, Number: 1}}: client.ErrOtherHistory,
			{After: three.Position}:                                       context.DeadlineExceeded,
		} {
			if _, err := first(within(t, 40*time.Second), o); !errors.Is(err, want) || client.HappenedOf(err) != client.No {
				t.Errorf("%+v: %v, expected %v", o, err, want)
			}
		}
		time.AfterFunc(time.Second, func() { _ = c.Close() })
		if _, err := first(t.Context(), client.EventOptions{After: three.Position}); !errors.Is(err, client.ErrClosed) {
			t.Errorf("at Close: %v", err)
		}
	})
}
