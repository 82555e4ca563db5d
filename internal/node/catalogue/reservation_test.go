package catalogue

import (
	"errors"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
)

func TestOnlyOneOfTwoReservationsSucceeds(t *testing.T) {
	f, now := newFeed(t), time.Unix(1000, 0)
	seen := f.c.state.Load()
	first, second := seen.Reserve(engine.UUID{1}, "a", now.Add(time.Minute)), seen.Reserve(engine.UUID{2}, "b", now.Add(time.Minute))
	if err := f.do(first, nil); err == nil || err.Error() != `unknown catalogue command "reserve"` {
		t.Errorf("below the feature level: %v", err)
	}
	f.ok(Command{Op: OpRaise, Level: level.Reservations, Nodes: allNodes(3)})
	f.ok(first)
	f.ok(first)
	if err := f.do(second, nil); !errors.Is(err, engine.ErrConflict) {
		t.Errorf("the second: %v", err)
	}
	s := f.c.state.Load()
	if s.ReservedFor("a", now) != time.Minute || s.ReservedFor("b", now) != 0 || s.ReservedFor("a", now.Add(time.Hour)) != 0 {
		t.Errorf("%+v", s.Reservation)
	}
}
