package embedding

import (
	"errors"
	"strings"
	"testing"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/typed"
)

func TestIdempotencyKeysOfAPortedFSM(t *testing.T) {
	withOneFSM(t, func(t *testing.T, c diarchy.Config, n *diarchy.Node, g *diarchy.Group[string, int], _ *ported) {
		ctx := within(t)
		count, first, err := g.WithIdempotencyKey("a").ProposeWithReceipt(ctx, "x")
		if count != 2 || first.Index == 0 || first.Duplicate {
			t.Fatalf("got %d, %+v, %v", count, first, err)
		}
		got(0, n.Close())(t)
		c.Machines = map[string]fsm.Factory{"ported": new(ported).factory}
		g = got(diarchy.OpenGroup[string, int](ctx, open(t, c), diarchy.GroupSpec{Name: "ported"}))(t)
		session := got(g.OpenSession(ctx, diarchy.SessionOptions{}))(t)
		for _, keyed := range []diarchy.Keyed[string, int]{g.WithIdempotencyKey("a"), session.WithIdempotencyKey("a")} {
			if count, r, err := keyed.ProposeWithReceipt(ctx, "x"); count != 2 || r.Index != first.Index || !r.Duplicate {
				t.Errorf("the repeat got %d, %+v, %v", count, r, err)
			}
		}
		for key, want := range map[string]error{"a": engine.ErrKeyReused, "": engine.ErrInvalid, "\xff": engine.ErrInvalid, strings.Repeat("k", 256): engine.ErrInvalid} {
			if _, err := g.WithIdempotencyKey(key).Propose(ctx, "y"); !errors.Is(err, want) || engine.HappenedOf(err) != engine.No {
				t.Errorf("key %q: %v", key, err)
			}
		}
		for range 2 {
			if count := got(typed.Command[int, int]("count").Call(ctx, g.WithIdempotencyKey("b"), 0))(t); count != 3 {
				t.Errorf("a typed call got %d", count)
			}
		}
	})
}
