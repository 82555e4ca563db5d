package events

import (
	"errors"
	"fmt"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

func at(number uint64) service.EventPosition { return service.EventPosition{Number: number} }

var errWaits = errors.New("it waits")

// next returns the topics of the next page. The function runs while Next waits.
func next(r *Ring, q service.EventQuery, meanwhile func()) (topics string, end uint64, err error) {
	page, err := r.Next(q, func() service.EventPosition { return r.last }, func(woken <-chan struct{}) error {
		meanwhile()
		select {
		case <-woken:
			return nil
		default:
			return errWaits
		}
	})
	for _, e := range page.Events {
		topics += e.Topic + " "
	}
	return topics, page.Position.Number, err
}

func TestOnlyAMatchingEventWakes(t *testing.T) {
	for _, c := range []struct {
		topic  string
		prefix bool
		want   string
	}{{"ab", false, "ab "}, {"ab", true, "ab abc "}, {"", true, "a ab abc "}, {"abcd", true, ""}, {"b", false, ""}} {
		r := NewRing(1 << 20)
		got, end, err := next(r, service.EventQuery{Topic: c.topic, Prefix: c.prefix}, func() {
			for i, topic := range []string{"a", "ab", "abc"} {
				r.Add(at(uint64(i+1)), 0, &fsm.Output{Topic: topic})
			}
		})
		if got != c.want || end != 3 || (err == errWaits) != (c.want == "") {
			t.Errorf("%+v: %q up to %d, %v", c, got, end, err)
		}
		if w := r.waiters; w.count+len(w.byTopic)+len(w.lengths) > 0 {
			t.Errorf("%+v: left behind: %+v", c, w)
		}
	}
}

func TestReplayAddsNothing(t *testing.T) {
	r := NewRing(1 << 20)
	for _, n := range []uint64{1, 2, 1, 2, 3} {
		r.Add(at(n), 0, &fsm.Output{Topic: fmt.Sprint(n)})
	}
	r.SkipTo(at(2))
	if got, _, err := next(r, service.EventQuery{Prefix: true}, nil); got != "1 2 3 " || err != nil {
		t.Errorf("%q, %v", got, err)
	}
}

func TestAWaiterHearsOfAGap(t *testing.T) {
	for to, want := range map[service.EventPosition]error{at(5): engine.ErrCompacted, {History: engine.UUID{1}}: engine.ErrOtherHistory} {
		r := NewRing(1 << 20)
		if _, _, err := next(r, service.EventQuery{}, func() { r.SkipTo(to) }); !errors.Is(err, want) {
			t.Errorf("after a skip to %v: %v", to, err)
		}
	}
}
