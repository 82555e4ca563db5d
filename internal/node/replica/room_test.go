package replica

import (
	"errors"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

func TestScreeningIsBounded(t *testing.T) {
	batch := []service.Command{{Data: make([]byte, 10)}}
	for _, limits := range []QueueLimits{{Proposals: 1, ProposalBytes: 100}, {Proposals: 100, ProposalBytes: 19}} {
		var s screening
		_, leave := s.enter(batch, limits)
		if _, second := s.enter(batch, limits); second != nil {
			t.Errorf("%+v: a second batch waits", limits)
		}
		leave()
		if _, next := s.enter(batch, limits); next == nil {
			t.Errorf("%+v: the queue stays full", limits)
		}
	}
}

func TestTailShrinksInAShortageOfMemory(t *testing.T) {
	g := newRig(t, func(r *rig) {
		r.cfg.Queues.TailBytes = 1 << 20
		r.cfg.Shortages = func() []service.Shortage {
			return []service.Shortage{{Node: r.cfg.Self, Room: service.Room{Resource: service.Memory}}}
		}
	}).g
	<-g.a.loaded
	for i := range uint64(8) {
		g.a.tail.Add([]fsm.Entry{{Index: i + 1, Data: make([]byte, 100<<10)}})
		g.a.events.Add(service.EventPosition{History: g.a.progress.PresentEvent().History, Number: i + 1}, 0, &fsm.Output{Data: make([]byte, 100<<10)})
	}
	g.GiveUpRoom(t.Context(), 0)
	if _, oldest := g.a.tail.From(1, nil); oldest != 8 {
		t.Errorf("the tail begins at command %d of 8", oldest)
	}
	for after, want := range map[uint64]error{6: engine.ErrCompacted, 7: nil} {
		q := service.EventQuery{After: service.EventPosition{History: g.a.progress.PresentEvent().History, Number: after}}
		if _, err := g.a.events.Next(q, g.a.progress.PresentEvent, nil); !errors.Is(err, want) {
			t.Errorf("the events after command %d of 8: %v", after, err)
		}
	}
}

func TestSnapshotsThatFreeNothingBecomeRare(t *testing.T) {
	var last lastTry
	at, now, tries := engine.Position(0), time.Unix(1, 0), 0
	due := func(state, free int64) bool {
		at, now = at+1, now.Add(time.Second)
		return last.due(at, state, free, now)
	}
	for range 3600 {
		if due(1000, 1000) {
			tries++
		}
	}
	if tries < 6 || tries > 20 {
		t.Errorf("%d snapshots in an hour", tries)
	}
	if before := last; !due(900, 1000) {
		t.Error("none after deletes")
	} else if last = before; !due(1000, 2000) {
		t.Error("none after the disk has got room")
	}
}
