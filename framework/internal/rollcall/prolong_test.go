package rollcall

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

func TestSilentNodeIsAwaitedWhileItsAddressMayStillCome(t *testing.T) {
	for _, silent := range []bool{true, false} {
		now := time.Unix(1, 0)
		r := newRoll("a", now, time.Second)
		r.list(map[engine.NodeID]presence{"b": {}, "c": {}})
		r.advance(now)
		r.note(now, reply{from: "b", answered: true})
		r.note(now, reply{from: "c", answered: !silent})
		now = now.Add(5 * time.Second)
		r.prolong(now)
		if r.advance(now); r.answered == silent {
			t.Errorf("with a silent node: %t; the roll call has ended: %t", silent, r.answered)
		}
		if r.advance(now.Add(time.Second)); !r.answered {
			t.Error("the roll call goes on after the sources have responded")
		}
	}
}
