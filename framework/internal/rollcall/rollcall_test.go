package rollcall

import (
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

func TestRollWaitsForThoseThatMayAnswer(t *testing.T) {
	const patience = time.Second
	for name, c := range map[string]struct {
		silent          presence
		answer          []engine.NodeID
		asked, answered time.Duration // from when on
	}{
		"all answer":              {presence{}, []engine.NodeID{"b", "c"}, 0, 0},
		"one is gone":             {presence{}, []engine.NodeID{"b"}, patience, patience},
		"one is alive but silent": {presence{alive: true}, []engine.NodeID{"b"}, patience, 2 * patience},
		"none answers":            {presence{}, nil, patience, time.Hour},
	} {
		began, nodes := time.Unix(1, 0), map[engine.NodeID]presence{"b": {}, "c": c.silent}
		r := newRoll("a", began, patience)
		r.list(nodes)
		if first, again := r.advance(began), r.advance(began); len(first) != 2 || len(again) > 0 {
			t.Errorf("%s: greets %v, and then %v", name, first, again)
		}
		for _, id := range c.answer {
			r.note(began, reply{from: id, answered: true})
		}
		for after := time.Duration(0); after < 4*patience; after += patience / 2 {
			if r.advance(began.Add(after)); r.asked != (after >= c.asked) || r.answered != (after >= c.answered) {
				t.Errorf("%s, after %v: asked %t, answered %t", name, after, r.asked, r.answered)
			}
		}
	}
}

func TestGreetingsTellOfRecoveries(t *testing.T) {
	group, views := engine.UUID{1}, view.NewLatest()
	views.Offer(0, &catalogue.State{Number: 1, Departed: []engine.NodeID{"gone"}})
	rc := New(Config{Now: time.Now, Views: views, Hosted: slices.Values([]service.GroupInfo(nil))})
	for _, step := range []struct {
		from    engine.NodeID
		says    uint32
		witness engine.NodeID // against a replica of incarnation 5
	}{{"b", 5, ""}, {"gone", 9, ""}, {"b", 6, "b"}, {"c", 7, "c"}, {"c", 0, "b"}} {
		_, err := rc.Answer(step.from, &peerpb.Greeting{Recoveries: []*peerpb.Recovery{{Group: group[:], Incarnation: step.says}}})
		if got := rc.Witness(group, 5); err != nil || got != step.witness {
			t.Errorf("%+v: got %q, %v", step, got, err)
		}
	}
	if _, err := rc.Answer("b", &peerpb.Greeting{Recoveries: []*peerpb.Recovery{{Group: []byte("short")}}}); err == nil {
		t.Error("a truncated id was accepted")
	}
}

func TestNoAnswerOutlivesALeap(t *testing.T) {
	rc, now := New(Config{}), time.Unix(1000, 0)
	rc.bearings.Store(&bearings{at: now.UnixNano(), asked: true, answered: true})
	for leap, want := range map[time.Duration]bool{0: true, health.ClockFar: true, health.ClockFar + 1: false, -health.ClockFar - 1: false} {
		if _, ok := rc.ClusterTime(now.Add(leap), nil); ok != want {
			t.Errorf("after a leap of %v, it may acknowledge: %t", leap, ok)
		}
	}
}
