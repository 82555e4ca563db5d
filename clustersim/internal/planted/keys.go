package planted

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"slices"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
)

// Keys returns faults that the checks of idempotency keys and of limits must notice. They begin at plan.BeforeStart.
func Keys() []world.Kind {
	return []world.Kind{
		rekeying("the table finds no key", rand.Uint64), rekeying("the table confuses keys", func() uint64 { return 1 }),
		keepingLimits("machines keep their limits", "n1", "n2", "n3"), keepingLimits("n2 keeps its limits", "n2"),
	}
}

// rekeying makes the engine vsr replace the hashes of key and command, in entries that have a key and no session.
func rekeying(name string, id func() uint64) world.Kind {
	const format, keyAt, keyBytes = 0x41, 25, 28 // see internal/node/replica/internal/codec
	return proposing(name, func(e engine.Engine, _ engine.Host, p engine.Proposal) {
		if p.Data[0] == format {
			p.Data = slices.Clone(p.Data)
			clear(p.Data[keyAt:][:keyBytes])
			binary.LittleEndian.PutUint64(p.Data[keyAt:], id())
		}
		e.Propose([]engine.Proposal{p})
	})
}

type defaultLimits struct{ *ledger.Machine }

func (m defaultLimits) SetLimits(commandBytes, _ int) { m.Machine.SetLimits(commandBytes, 1<<20) }

func keepingLimits(name string, nodes ...string) world.Kind {
	return world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
		sound := w.Machines
		w.Machines = func(p *world.Process, group, machine string) (fsm.Factory, error) {
			factory, err := sound(p, group, machine)
			if !slices.Contains(nodes, p.Computer.Name) {
				return factory, err
			}
			return func(ctx context.Context) (fsm.Machine, error) {
				inner, err := factory(ctx)
				return defaultLimits{inner.(*ledger.Machine)}, err
			}, err
		}
	}}
}
