package planted

import (
	"context"
	"math/rand/v2"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm"
)

// Builds returns faults that the checks of another build must notice. They begin at plan.BeforeStart.
func Builds() []world.Kind {
	kind := func(name string, wrap func(*ledger.Machine) fsm.Machine) world.Kind {
		return world.Kind{Kind: plan.Kind{Name: name}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			sound := w.Machines
			w.Machines = func(p *world.Process, group, machine string) (fsm.Factory, error) {
				factory, err := sound(p, group, machine)
				return func(ctx context.Context) (fsm.Machine, error) {
					inner, err := factory(ctx)
					return wrap(inner.(*ledger.Machine)), err
				}, err
			}
		}}
	}
	return []world.Kind{
		kind("the checksum never changes", func(m *ledger.Machine) fsm.Machine { return pinned{m} }),
		kind("the digest has the checksum", func(m *ledger.Machine) fsm.Machine { return salted{m} }),
	}
}

type pinned struct{ *ledger.Machine }

func (m pinned) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Machine.Open(ctx)
	o.Process = &fsm.Process{SHA256: string(ledger.FirstBuild)}
	return o, err
}

type salted struct{ *ledger.Machine }

func (m salted) Digest(ctx context.Context) ([]byte, error) {
	digest, err := m.Machine.Digest(ctx)
	return append([]byte(m.Build()), digest...), err
}
