package planted

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

// The faults of Halfway.
const (
	NoTransfer    = "engine that hands nothing over"
	HiddenOutages = "engine that hides outages"
	GoneIsDown    = "node that gossip misses does not answer"
	LostAddresses = "node that saves no addresses"
)

// Halfway returns faults that the checks of a half-working network must notice. They begin at plan.BeforeStart.
func Halfway() []world.Kind {
	return []world.Kind{
		onVSR(NoTransfer, func(e engine.Engine) engine.Engine { return clinging{e} }),
		onVSR(HiddenOutages, func(e engine.Engine) engine.Engine { return rosy{e} }),
		{Kind: plan.Kind{Name: GoneIsDown}, Do: cutWhoIsGone},
		{Kind: plan.Kind{Name: LostAddresses}, Do: loseAddresses},
	}
}

func onVSR(name string, wrap func(engine.Engine) engine.Engine) world.Kind {
	return world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		d := w.Drivers["vsr"]
		open := d.New
		d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			e, err := open(ctx, c)
			return wrap(e), err
		}
		w.Drivers["vsr"] = d
	}}
}

type clinging struct{ engine.Engine }

func (clinging) Transfer(context.Context, engine.NodeID) error { return engine.ErrNotCaughtUp }

// rosy says that every member has just answered, and that no leader has ever failed.
type rosy struct{ engine.Engine }

func (r rosy) Status() engine.Status {
	s := r.Engine.Status()
	s.Handed, s.Peers = true, slices.Clone(s.Peers)
	for i := range s.Peers {
		s.Peers[i].Contact = time.Now()
	}
	return s
}

// cutWhoIsGone closes the peer port between two nodes once the gossip of one has lost the other.
func cutWhoIsGone(ctx context.Context, w *world.World, _ *rand.Rand) {
	for world.Sleep(ctx, 100*time.Millisecond) {
		for _, c := range w.Computers {
			_, node := c.Running()
			if node == nil {
				continue
			}
			all, _ := node.Nodes(ctx)
			if i := slices.IndexFunc(all, func(n service.NodeInfo) bool { return n.Status == "failed" }); i >= 0 {
				w.Net.Inject(memnet.Fault{From: []string{c.Host}, To: []string{w.Computer(all[i].Name).Host}, Cut: true, Port: world.PeerPort})
			}
		}
	}
}

func loseAddresses(ctx context.Context, w *world.World, _ *rand.Rand) {
	for world.Sleep(ctx, 100*time.Millisecond) {
		for _, c := range w.Computers {
			_ = c.Disk.FS().Remove(world.DataDir + "/peer-addresses.json")
		}
	}
}
