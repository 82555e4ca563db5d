package planted

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
)

// NeedsAll is the fault of Progress.
const NeedsAll = "engine that needs all its members"

// Progress returns a fault that only a lasting outage shows. It begins at plan.BeforeStart.
func Progress() []world.Kind {
	return []world.Kind{{Kind: plan.Kind{Name: NeedsAll}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		d := w.Drivers["vsr"]
		open := d.New
		d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			e, err := open(ctx, c)
			return unanimous{e, c.Host}, err
		}
		w.Drivers["vsr"] = d
	}}}
}

// unanimous refuses proposals while a member is silent.
type unanimous struct {
	engine.Engine
	host engine.Host
}

func (u unanimous) Propose(batch []engine.Proposal) {
	if !slices.ContainsFunc(u.Status().Peers, func(p engine.PeerProgress) bool { return time.Since(p.Contact) > time.Second }) {
		u.Engine.Propose(batch)
		return
	}
	for _, p := range batch {
		u.host.Resolve([]engine.Outcome{{Ref: p.Ref, Err: engine.ErrBusy}})
	}
}
