package clients

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm/kv"
)

const countRejected = "an overloaded group rejects a command"

// spike makes a group's commands expensive, and sends several times as many as it can execute, answered or not. The
// other users meet the same queue, so their checks cover order and retries under overload.
func spike(ctx context.Context, w *world.World, r *rand.Rand) {
	name, cost, times := plan.OneOf(r, w.Plan.Setup.Groups...).Name, plan.Spread(r, 20*time.Millisecond, 80*time.Millisecond), plan.Between(r, 2, 5)
	w.Say("fault", "a command of %s takes %v, and it gets %d times as many as it can execute", name, cost, times)
	defer w.Say("fault", "the load spike of %s is over", name)
	w.Ledger.AddCost(name, cost)
	defer w.Ledger.AddCost(name, -cost)
	c := w.NewClient("crowd", client.Config{SessionsMax: 1}, w.Computers...)
	defer c.Close()
	var crowd sync.WaitGroup
	defer crowd.Wait()
	g, timeout := c.Group(name), plan.Spread(r, 300*time.Millisecond, 2*time.Second)
	for world.Sleep(ctx, plan.Between(r, 0, 2*cost/time.Duration(times))) {
		command, propose := kv.Put("spike", fmt.Appendf(nil, "%x", r.Uint64()), 0), plan.OneOf[proposer](r, g.Propose, g.ProposeWithoutSession)
		call, hangUp := context.WithTimeout(ctx, timeout)
		if r.IntN(10) == 0 {
			time.AfterFunc(plan.Between(r, 0, timeout), hangUp)
		}
		crowd.Go(func() {
			defer hangUp()
			_, err := propose(call, command)
			if e, ok := errors.AsType[*client.Error](err); ok && e.RetryAfter > 0 && e.Happened == client.No {
				w.Count(countRejected)
				w.Ledger.Reject(command)
			}
		})
	}
}
