package embedding

import (
	"errors"
	"testing"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/desk"
)

func TestConsumerOutlastsItsNode(t *testing.T) {
	withOneFSM(t, func(t *testing.T, c diarchy.Config, n *diarchy.Node, _ *diarchy.Group[string, int], _ *ported) {
		ctx := within(t)
		restart := func() *diarchy.Group[string, string] {
			got(0, n.Close())(t)
			c.Machines["desk"] = desk.New
			n = open(t, c)
			return got(diarchy.OpenGroup[string, string](ctx, n, diarchy.GroupSpec{Name: "desk"}))(t)
		}
		g := restart()
		got(0, g.CreateConsumer(ctx, diarchy.ConsumerSpec{Name: "mail"}))(t)
		for _, text := range []string{"a", "b", "c"} {
			got(g.Propose(ctx, "emit paid "+text))(t)
		}
		g = restart()
		delivered := ""
		for batch, err := range g.Consume(ctx, "mail", diarchy.ConsumeOptions{MaxEvents: 1}) {
			if errors.Is(err, engine.ErrStopped) {
				break
			}
			var text string
			got(0, got(batch, err)(t).Events[0].Decode(&text))(t)
			delivered += text
			switch delivered {
			case "aa":
				got(0, batch.Ack(ctx))(t)
			case "aab":
				got(0, g.SkipEvents(ctx, "mail", batch.Last))(t)
			case "aabc":
				g = restart()
			}
		}
		if list := got(g.Consumers(ctx))(t); delivered != "aabc" || list[0].Events != 1 {
			t.Errorf("delivered %q, and left %+v", delivered, list)
		}
		got(0, g.DeleteConsumer(ctx, "mail"))(t)
		if err := g.ResumeConsumer(ctx, "mail", ""); !errors.Is(err, engine.ErrNoSuchConsumer) {
			t.Errorf("after its deletion: %v", err)
		}
	})
}
