package events

import (
	"reflect"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

func TestRefillTakesOnlyTheEventsOfItsState(t *testing.T) {
	const snapshot = 77
	from := NewRing(1 << 20)
	for i := range 300 {
		o := fsm.Output{Topic: "t", Data: slices.Repeat([]byte{byte(i)}, 1000)}
		if i%7 == 0 {
			o.Data, o.Err = nil, "lost"
		}
		from.Add(service.EventPosition{Number: uint64(i), Tick: 3, Count: 1}, int64(i), &o)
	}
	x := from.Excerpt(2 * blockBytes)
	good := x.Encode(snapshot)
	refilled := func(b []byte, at engine.Position, last service.EventPosition) Excerpt {
		r := NewRing(1 << 20)
		r.RestartAt(last)
		r.Refill(b, at)
		if err := r.Verify(); err != nil {
			t.Fatal(err)
		}
		return r.Excerpt(1 << 20)
	}
	if got := refilled(good, snapshot, x.last); !reflect.DeepEqual(got, x) || x.floor.Number+1 != x.blocks[0].events[0].number {
		t.Errorf("the events after %+v have come back as others, after %+v", x.floor, got.floor)
	}
	flipped, otherHistory := slices.Clone(good), x.last
	flipped[500]++
	otherHistory.History[0]++
	for name, got := range map[string]Excerpt{
		"empty": refilled(nil, snapshot, x.last), "cut": refilled(good[:4096], snapshot, x.last), "corrupt": refilled(flipped, snapshot, x.last),
		"another snapshot": refilled(good, snapshot+1, x.last), "another history": refilled(good, snapshot, otherHistory),
	} {
		if !got.IsEmpty() || got.floor != got.last {
			t.Errorf("%s: it was taken", name)
		}
	}
}
