package faults

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

func plugins() []world.Kind {
	return []world.Kind{{Kind: plan.Kind{Name: "slow plugins", OneIn: 2, Most: 2, Shortest: 5 * time.Second, Longest: plan.Length}, Do: slowPlugins}}
}

// slowPlugins leaves a leader's machine behind those of its followers, but not so far that it hands over.
func slowPlugins(ctx context.Context, w *world.World, r *rand.Rand) {
	if w.Plan.Setup.PluginDelay == 0 {
		return
	}
	c, by := anyLeader(w, r), plan.Spread(r, 50*time.Millisecond, 400*time.Millisecond).Round(time.Millisecond)
	w.Say("fault", "the plugins of %s take %v longer for each batch", c.Name, by)
	c.PluginLag.Add(int64(by))
	defer c.PluginLag.Add(-int64(by))
	<-ctx.Done()
	w.Say("fault", "the plugins of %s no longer take those %v", c.Name, by)
}
