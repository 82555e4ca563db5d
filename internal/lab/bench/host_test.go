package bench

import (
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
)

func answered(c *call) bool { return len(c.done) > 0 }

func TestHostReleasesCallersOfAppliedCommands(t *testing.T) {
	all := newCalls()
	h := newHost(all, KeepCommands)
	first, second, lost := all.take(), all.take(), all.take()
	why := errors.New("lost")
	h.Resolve([]engine.Outcome{
		{Ref: second.batch[0].Ref, Position: 2}, {Ref: lost.batch[0].Ref, Err: why}, {Ref: first.batch[0].Ref, Position: 1},
	})
	if !answered(lost) || <-lost.done != why {
		t.Error("expected the failure at once")
	}
	if answered(first) || answered(second) {
		t.Error("a caller was released before its command was applied")
	}
	h.Announce([]engine.Entry{{Position: 1, Data: []byte("one")}}, 1)
	if !answered(first) || answered(second) {
		t.Error("expected the first released, and the second not")
	}
	h.Announce([]engine.Entry{{Position: 2, Data: []byte("two")}}, 2)
	if !answered(second) {
		t.Error("the second was not released")
	}
}

func TestCallsKeepTheirRefs(t *testing.T) {
	all := newCalls()
	a, b := all.take(), all.take()
	ref := a.batch[0].Ref
	all.give(a)
	if c := all.take(); c != a || c.batch[0].Ref != ref || ref == b.batch[0].Ref {
		t.Errorf("got refs %d, %d and %d", ref, b.batch[0].Ref, c.batch[0].Ref)
	}
}

func TestHostUntil(t *testing.T) {
	h := newHost(newCalls(), KeepCommands)
	two, three := h.until(2), h.until(3)
	h.Install(2)
	<-two
	select {
	case <-three:
		t.Error("until returned before the position was reached")
	default:
	}
	h.Announce(nil, 3)
	<-three
	<-h.until(1)
}
